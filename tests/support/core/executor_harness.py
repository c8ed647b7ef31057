"""Drive the real execution engine and executors block by block, without consensus or a network.

All rollups are external: their executors run the legs and vote on verdicts, and the validator decides each bundle from
the resulting certificates. A block contains the certificates that are complete, followed by the caller's bundles. All
votes are delivered before the next block. Signatures are simulated.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.genesis import Genesis, GenesisExecutor, GenesisValidator, Rollup, RollupKind
from sequencer.protocol.crypto.signatures import SCHEME
from sequencer.protocol.items.attestation import ExecutorVote, VerdictList
from sequencer.protocol.items.bundle import Bundle, Leg
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import CheckedItem, check_item
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Digest, RollupId, StateValue
from sequencer.protocol.results.executed import Decision, ExecutedBlock
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.replica.executors.attester import Attester
from sequencer.replica.executors.identity import RollupNodeIdentity
from sequencer.replica.executors.verdict_pool import VerdictPool
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from tests.support.core.executors import make_child

ASSET = "USD"
BALANCE = 1_000_000
EXECUTORS = 3
"""Executors per rollup."""
VOTING_EXECUTORS = 2
"""Only as many executors vote as a certificate requires."""
BLOCK_MS = 100
MAX_ROUNDS = 64
"""The maximum number of rounds of vote exchange between two blocks."""

Item = tuple[bytes, CheckedItem]
KEYS = SimulatedScheme()
VERIFY = KEYS.make_verifier()


def name_account(number: int) -> str:
    """Return the name of an account's key."""
    return f"account {number}"


def get_address(number: int) -> bytes:
    """Return an account's address."""
    return KEYS.make_signer(name_account(number)).public_key


def make_balance_key(number: int) -> str:
    """Return the key of an account's balance, the same on every rollup."""
    return f"balance/{ASSET}/{get_address(number).hex()}"


def make_genesis(rollups: int, accounts: int) -> Genesis:
    """Return a genesis with external rollups numbered from 1, each with the same funded accounts."""
    host = "peer"
    state: list[tuple[str, StateValue]] = sorted((make_balance_key(n), BALANCE) for n in range(accounts))
    validators = [KEYS.make_signer(f"validator {index}").public_key for index in range(4)]
    return Genesis(
        protocol_version=PROTOCOL_VERSION,
        name="external",
        time_ms=1_000_000,
        scheme=SCHEME,
        validators=tuple(GenesisValidator(f"v{i}", key, 1, host, host, host) for i, key in enumerate(validators)),
        rollups=tuple(
            Rollup(rollup, f"r{rollup}", "transfer", RollupKind.EXTERNAL, tuple(state), _make_executors(rollup))
            for rollup in range(1, rollups + 1)
        ),
        fee_balances=tuple(sorted((get_address(number), 10**9) for number in range(accounts))),
        parameters=Parameters(idle_ms=BLOCK_MS),
    )


def _make_executors(rollup: RollupId) -> tuple[GenesisExecutor, ...]:
    signers = [KEYS.make_signer(f"executor {rollup} {index}") for index in range(EXECUTORS)]
    return tuple(GenesisExecutor(f"r{rollup}-{index}", signer.public_key) for index, signer in enumerate(signers))


@dataclass
class ExecutorGroup:
    """The executors of one rollup. They receive the same inputs, so they share an engine and a pool."""

    engine: ExecutionEngine
    attesters: list[Attester]
    pool: VerdictPool
    unexecuted: list[tuple[BlockHeader, Sequence[Item]]] = field(default_factory=list)
    """Finalized blocks that these executors have not executed yet."""

    def process(self, lag: int) -> None:
        """Execute all but the newest `lag` blocks."""
        while len(self.unexecuted) > lag:
            header, items = self.unexecuted.pop(0)
            executed = execute(self.engine, header, items)
            self.pool.on_executed(executed)
            for attester in self.attesters:
                attester.on_executed(executed)

    def sign_votes(self) -> list[ExecutorVote]:
        """Sign and return the votes that are due."""
        has_changed = self.pool.pop_has_news()
        votes = []
        for attester in self.attesters:
            votes += attester.sign_due_votes(self.pool, has_changed)
            while attester.is_yielding:
                attester.on_continued()
                votes += attester.sign_due_votes(self.pool, verdicts_changed=False)
        return votes


class ExecutionHarness:
    """One validator's execution engine and a group of executors for each rollup.

    Args:
        rollups: The number of rollups.
        accounts: The number of funded accounts.
        lag: The number of blocks by which the executors trail the validator.
        offline: The rollups whose executors never vote.
    """

    def __init__(self, rollups: int, accounts: int, lag: int = 0, offline: Iterable[RollupId] = ()) -> None:
        self.genesis = make_genesis(rollups, accounts)
        self.validator = start_engine(self.genesis)
        self.pool = VerdictPool(self.validator)
        self.groups = {rollup.id: self._make_group(rollup.id, offline) for rollup in self.genesis.rollups}
        self.decisions: dict[Digest, tuple[int, Decision]] = {}
        """The (height, decision) of each decided bundle, by id."""
        self._lag = lag
        self._sequences: dict[int, int] = {}

    def _make_group(self, rollup: RollupId, offline: Iterable[RollupId]) -> ExecutorGroup:
        engine = start_engine(self.genesis, frozenset({rollup}))
        signers = [KEYS.make_signer(f"executor {rollup} {index}") for index in range(VOTING_EXECUTORS)]
        identities = [RollupNodeIdentity.from_executor_key(rollup, signer) for signer in signers]
        attesters = [Attester(identity, self.genesis, engine) for identity in identities]
        pool = VerdictPool(engine)
        return ExecutorGroup(engine, [] if rollup in offline else attesters, pool)

    @property
    def height(self) -> int:
        return self.validator.state.height

    def make_bundle(self, payer: int, legs: Iterable[Leg]) -> SignedBundle:
        """Return a bundle with the payer's next sequence number. The payer must be the signer of every leg."""
        sequence = self._sequences.get(payer, 0)
        self._sequences[payer] = sequence + 1
        address = get_address(payer)
        bundle = Bundle(self.genesis.network_id, address, 0, sequence, 0, 2**40, (), tuple(legs))
        signer = KEYS.make_signer(name_account(payer))
        return SignedBundle(bundle, (signer.sign(bundle.signing_bytes),))

    def run_block(self, bundles: Iterable[SignedBundle]) -> None:
        """Execute a block of the complete certificates and `bundles`, and then exchange votes."""
        items = [certificate.item_bytes for certificate in self.pool.list_certificates(carried=())]
        items += [bundle.item_bytes for bundle in bundles]
        checked = [(item, check_item(item, self.genesis.item_rules, VERIFY)) for item in items]
        header = make_child(self.validator.state.header, BLOCK_MS)
        executed = execute(self.validator, header, checked)
        for decision in executed.decisions:
            self.decisions[decision.item_id] = (header.height, decision)
        self.pool.on_executed(executed)
        for group in self.groups.values():
            group.unexecuted.append((header, checked))
            group.process(self._lag)
        self._exchange_votes()

    def _exchange_votes(self) -> None:
        """Deliver lists to all nodes until no executor has a new one. Roots and heartbeats are left out."""
        for _ in range(MAX_ROUNDS):
            votes = [vote for group in self.groups.values() for vote in group.sign_votes()]
            if not votes:
                return
            for pool in (self.pool, *(group.pool for group in self.groups.values())):
                for vote in votes:
                    if isinstance(vote.attestation, VerdictList) and pool.wants(vote):
                        pool.add(vote)

    def run_empty(self, max_count: int) -> None:
        """Run up to `max_count` blocks without new bundles until none is pending, and let the executors catch up."""
        for _ in range(max_count):
            if not self.validator.state.latest.pending:
                break
            self.run_block(())
        for group in self.groups.values():
            group.process(0)

    def get_state_value(self, rollup: RollupId, key: str) -> StateValue | None:
        """Read a key from the state of a rollup's executors."""
        return self.groups[rollup].engine.state.latest.get_state(rollup).get(key)


def execute(engine: ExecutionEngine, header: BlockHeader, items: Sequence[Item]) -> ExecutedBlock:
    """Execute one block."""
    engine.begin(header, items)
    while not engine.step(max(1, len(items))):
        pass
    return engine.finish()
