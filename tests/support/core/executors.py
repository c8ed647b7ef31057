"""A genesis with external rollups, and helpers that build their bundles, votes and blocks.

Alpha is embedded, gamma has three executors, and delta has one.
"""

from collections.abc import Iterable
from dataclasses import replace

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.genesis import Genesis, GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.items.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorVote,
    VerdictList,
    compute_assumption,
    compute_attestation_signing_bytes,
    make_executor_certificate,
)
from sequencer.protocol.items.bundle import AccessMode, Bundle, Condition, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import check_item
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.runtime.signatures import SimulatedSigner
from tests.support.core.committee import TOKEN_SCHEME, VERIFY, make_genesis, make_payer

ALPHA = 1
GAMMA = 3
DELTA = 4
EXECUTORS = {GAMMA: 3, DELTA: 1}
"""The number of executors of each external rollup."""
EMPTY_ASSUMPTION = compute_assumption((), ())


def make_executor_signer(rollup: int, index: int) -> SimulatedSigner:
    """Return the key of an executor."""
    return TOKEN_SCHEME.make_signer(f"executor {rollup} {index}")


def make_executors(rollup: int) -> tuple[GenesisExecutor, ...]:
    """Return a rollup's executor set."""
    return tuple(
        GenesisExecutor(f"executor{rollup}-{index}", make_executor_signer(rollup, index).public_key)
        for index in range(EXECUTORS[rollup])
    )


def make_external_genesis() -> Genesis:
    """Return the genesis. All of its rollups use the `key_value` VM."""
    external = [
        Rollup(rollup, name, "key_value", RollupKind.EXTERNAL, (), make_executors(rollup))
        for rollup, name in ((GAMMA, "gamma"), (DELTA, "delta"))
    ]
    genesis = make_genesis()
    return replace(genesis, rollups=(*genesis.rollups, *external))


GENESIS = make_external_genesis()


def make_list(*verdicts: BundleVerdict, height: int = 1, revision: int = 0) -> VerdictList:
    """Return a list of one rollup's verdicts on the first verdict group of a block."""
    return VerdictList(verdicts[0].rollup, height, 0, revision, verdicts)


def to_attestation(statement: Attestation | BundleVerdict) -> Attestation:
    """Put a single verdict into a list. The log ignores the height that a list names."""
    return make_list(statement) if isinstance(statement, BundleVerdict) else statement


def list_verdicts(attestations: Iterable[Attestation]) -> list[BundleVerdict]:
    """Return the verdicts of all lists among some attestations."""
    lists = [attestation for attestation in attestations if isinstance(attestation, VerdictList)]
    return [verdict for verdict_list in lists for verdict in verdict_list.verdicts]


def sign_vote(attestation: Attestation, index: int, genesis: Genesis = GENESIS) -> ExecutorVote:
    """Return the vote of executor `index` of the attestation's rollup."""
    signer = make_executor_signer(attestation.rollup, index)
    message = compute_attestation_signing_bytes(genesis.network_id, attestation)
    return ExecutorVote(attestation, index, signer.sign(message))


def sign_votes(attestation: Attestation, indices: Iterable[int], genesis: Genesis = GENESIS) -> list[ExecutorVote]:
    """Return one vote for each executor in `indices`."""
    return [sign_vote(attestation, index, genesis) for index in indices]


def make_leg(rollup: RollupId, *operations: Operation, conditions: tuple[Condition, ...] = ()) -> Leg:
    """Return a leg of payer 0 with write access to its operations' keys and read access to its conditions' keys."""
    access = {str(getattr(condition, "key", "kv/none")): AccessMode.READ for condition in conditions}
    access.update({str(operation.arguments[0]): AccessMode.WRITE for operation in operations})
    return Leg(rollup, make_payer(0), conditions, operations, tuple(sorted(access.items())))


def put(rollup: RollupId, key: str, *conditions: Condition) -> Leg:
    """Return a leg that sets a key if its conditions hold."""
    return make_leg(rollup, Operation("set", (f"kv/{key}", 1)), conditions=conditions)


class LogHarness:
    """Builds a log of one payer's bundles and executes it on each of the given engines."""

    def __init__(self, *nodes: ExecutionEngine, genesis: Genesis = GENESIS) -> None:
        self.genesis = genesis
        self.nodes = nodes
        self._sequence = 0

    def sign(self, *legs: Leg, deps: tuple[Digest, ...] = (), no_verdict: bool = False) -> SignedBundle:
        """Return the payer's next bundle."""
        signer = TOKEN_SCHEME.make_signer("payer 0")
        bundle = Bundle(
            network_id=self.genesis.network_id,
            payer=signer.public_key,
            nonce_key=0,
            sequence=self._sequence,
            valid_from=0,
            valid_until=2**40,
            deps=deps,
            legs=legs,
            no_verdict=no_verdict,
        )
        self._sequence += 1
        return SignedBundle(bundle, (signer.sign(bundle.signing_bytes),))

    def add(self, *items: bytes, step_ms: int = 40) -> ExecutedBlock:
        """Execute one block on every engine and return the first engine's result."""
        checked = [(item, check_item(item, self.genesis.item_rules, VERIFY)) for item in items]
        header = make_child(self.nodes[0].state.header, step_ms)
        blocks = []
        for node in self.nodes:
            node.begin(header, checked)
            while not node.step(max(1, len(checked))):
                pass
            blocks.append(node.finish())
            node.working.table.check_invariants()
        return blocks[0]

    def order(self, *bundles: SignedBundle) -> ExecutedBlock:
        """Execute a block of bundles."""
        return self.add(*[bundle.item_bytes for bundle in bundles])

    def certify(self, *statements: Attestation | BundleVerdict) -> ExecutedBlock:
        """Execute a block of certificates, each signed by just enough executors."""
        items = []
        for statement in statements:
            attestation = to_attestation(statement)
            threshold = self.genesis.item_rules.executor_sets[attestation.rollup].threshold
            votes = sign_votes(attestation, range(threshold), self.genesis)
            items.append(make_executor_certificate(votes).item_bytes)
        return self.add(*items)


def make_child(parent: BlockHeader, step_ms: int) -> BlockHeader:
    """Return a header that follows `parent`."""
    time_ms = parent.time_ms + step_ms
    return BlockHeader(
        epoch=parent.epoch,
        view=parent.view + 1,
        height=parent.height + 1,
        parent_view=parent.view,
        parent_digest=parent.digest,
        time_ms=time_ms,
        flags=0,
        cut=parent.cut,
    )
