"""An engine harness whose genesis adds two external rollups to that of `tests.support.core.execution`.

No executors run. Tests write the attestations themselves, and the harness wraps them in certificates.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from sequencer.execution.atomicity.pending_record import PendingRecord
from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.startup import restore_engine, start_engine
from sequencer.protocol.chain.genesis import Genesis, GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.crypto.signatures import Ed25519Signer, Verifier, verify_ed25519
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorCertificate,
    ExecutorVote,
    LegOutput,
    RootAttestation,
    Verdict,
    compute_assumption,
    compute_attestation_signing_bytes,
    make_executor_certificate,
)
from sequencer.protocol.items.bundle import AccessMode, AccessSet, Bundle, Leg, Operation, OutputReference
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import CheckedItem, check_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Address, Digest
from sequencer.protocol.results.executed import ExecutedBlock
from tests.support.core.execution import (
    ALICE,
    BOB,
    GENESIS,
    EngineHarness,
    make_leg,
    sign_token,
    transfer,
    verify_token,
)
from tests.support.core.executors import to_attestation

# Both external rollups have the `transfer` VM.
DELTA = 4
EPSILON = 5
EXECUTOR_SIGNERS = tuple(Ed25519Signer(bytes([number]) * 32) for number in range(50, 54))
"""The three executors of delta, followed by the single executor of epsilon."""
_EXECUTORS = tuple(
    GenesisExecutor(f"executor-{index}", signer.public_key) for index, signer in enumerate(EXECUTOR_SIGNERS)
)
EXTERNAL_GENESIS = replace(
    GENESIS,
    rollups=(
        *GENESIS.rollups,
        Rollup(DELTA, "delta", "transfer", RollupKind.EXTERNAL, GENESIS.rollups[0].state, _EXECUTORS[:3]),
        Rollup(EPSILON, "epsilon", "transfer", RollupKind.EXTERNAL, GENESIS.rollups[0].state, _EXECUTORS[3:]),
    ),
)


def sign_attestation(statement: Attestation | BundleVerdict, signers: Sequence[int] = (0, 1)) -> ExecutorCertificate:
    """Return a certificate with real signatures from these executors of delta."""
    attestation = to_attestation(statement)
    message = compute_attestation_signing_bytes(EXTERNAL_GENESIS.network_id, attestation)
    return make_executor_certificate(
        ExecutorVote(attestation, seat, EXECUTOR_SIGNERS[seat].sign(message)) for seat in signers
    )


def check(item: bytes, verifier: Verifier = verify_ed25519) -> CheckedItem:
    """Apply the stateless checks under `EXTERNAL_GENESIS`."""
    return check_item(item, EXTERNAL_GENESIS.item_rules, verifier)


def check_legs(*legs: Leg) -> CheckedItem:
    """Apply the stateless checks to a bundle with these legs."""
    bundle = Bundle(
        network_id=EXTERNAL_GENESIS.network_id,
        payer=ALICE,
        nonce_key=0,
        sequence=0,
        valid_from=0,
        valid_until=2**40,
        deps=(),
        legs=legs,
    )
    signatures = tuple(sign_token(signer, bundle.signing_bytes) for signer in bundle.signers)
    return check(SignedBundle(bundle, signatures).item_bytes, verify_token)


def burn(amount: int | OutputReference, asset: str = "USD") -> Operation:
    """Return the operation that destroys an amount of the signer's balance."""
    return Operation("burn", (asset, amount))


def mint(amount: int | OutputReference, asset: str = "USD") -> Operation:
    """Return the operation that creates an amount for Alice."""
    return Operation("mint", (asset, ALICE, amount))


EMPTY_ASSUMPTION = compute_assumption((), ())
"""The assumption of a verdict with no ancestors and no inputs from other rollups."""

Item = Bundle | Attestation | BundleVerdict


def certify(statement: Attestation | BundleVerdict) -> ExecutorCertificate:
    """Return a certificate with dummy signatures, for tests that bypass the stateless checks."""
    return ExecutorCertificate(to_attestation(statement), (0, 1), (bytes(64), bytes(64)))


def declare(*, read: Iterable[str] = (), write: Iterable[str] = ()) -> AccessSet:
    """Return an access set."""
    reads = [(key, AccessMode.READ) for key in read]
    writes = [(key, AccessMode.WRITE) for key in write]
    return tuple(sorted(reads + writes))


def write_leg(
    rollup: int, *keys: str, value: int = 1, signer: Address = ALICE, read: Iterable[str] = (), add: bool = False
) -> Leg:
    """Return a leg that writes `keys` under `kv/` and also declares the keys in `read`."""
    names = [f"kv/{key}" for key in keys]
    operations = [Operation("add" if add else "set", (name, value)) for name in names]
    access = declare(read=[f"kv/{key}" for key in read], write=names)
    return make_leg(rollup, *operations, signer=signer, access=access)


@dataclass
class ExternalHarness(EngineHarness):
    """Executes bundles and attestations without the stateless checks."""

    genesis: Genesis = EXTERNAL_GENESIS
    runs: frozenset[int] = frozenset()
    """The external rollups that this node executes."""

    def __post_init__(self) -> None:
        self.engine = start_engine(self.genesis, self.runs)

    def bundle(
        self,
        *legs: Leg,
        no_verdict: bool = False,
        payer: Address = ALICE,
        nonce_key: int = 0,
        deps: tuple[Digest, ...] = (),
    ) -> Bundle:
        """Return a bundle with the payer's next sequence number."""
        bundle = self.make_bundle(*legs, payer=payer, nonce_key=nonce_key, deps=deps)
        return replace(bundle, no_verdict=no_verdict)

    def run(self, *items: Item) -> ExecutedBlock:
        """Execute one block."""
        return self.execute_items([self.make_item(item) for item in items])

    def make_item(self, item: Item) -> tuple[bytes, CheckedItem]:
        """Return the item's bytes and decoded form, as the engine receives them."""
        if isinstance(item, Bundle):
            signed = SignedBundle(item, tuple(sign_token(signer, item.signing_bytes) for signer in item.signers))
            return signed.item_bytes, signed
        certificate = certify(item)
        return certificate.item_bytes, certificate

    def run_until(self, height: int) -> ExecutedBlock:
        """Execute empty blocks up to `height`."""
        while self.engine.state.height < height:
            self.run()
        return self.blocks[-1]

    def get_pending(self, bundle: Bundle) -> PendingRecord:
        """Return the record of a bundle that must be undecided."""
        pending = self.engine.state.items.get_pending(bundle.id)
        assert pending is not None
        return pending

    def get_reasons(self) -> list[str]:
        """Return the abort reason, or COMMIT, of each decision in the latest block."""
        return [decision.reason or "COMMIT" for decision in self.blocks[-1].decisions]

    def restart(self) -> None:
        """Replace the engine with one restored from its snapshot."""
        snapshot = take_snapshot(self.engine.state)
        self.engine = restore_engine(self.genesis, snapshot, self.engine.state.header, self.runs)
        assert take_snapshot(self.engine.state) == snapshot


Link = tuple[Digest, Status, Digest]


def link(bundle: Bundle, status: Status = Status.COMMIT, assumption: Digest = EMPTY_ASSUMPTION) -> Link:
    """Return the outcome that a verdict assumes for an ancestor."""
    return (bundle.id, status, assumption)


def yes_verdict(
    bundle: Bundle,
    rollup: int = DELTA,
    links: Sequence[Link] = (),
    inputs: Sequence[LegOutput] = (),
    outputs: tuple[LegOutput, ...] = (),
) -> BundleVerdict:
    """Return a YES that assumes the ancestor outcomes `links` and the cross-rollup values `inputs`."""
    assumption = compute_assumption(links, inputs)
    return BundleVerdict(rollup, bundle.id, Verdict.YES, "", outputs, assumption)


def negative_verdict(
    bundle: Bundle, rollup: int = DELTA, links: Sequence[Link] = (), reason: str = "TOO_LOW@legs[0].conditions[0]"
) -> BundleVerdict:
    """Return a NO that assumes the ancestor outcomes `links`."""
    return BundleVerdict(rollup, bundle.id, Verdict.NO, reason, (), compute_assumption(links, ()))


class NodePair:
    """An executor of delta and a validator that process the same log."""

    def __init__(self) -> None:
        self.executor = ExternalHarness(runs=frozenset({DELTA}))
        self.validator = ExternalHarness()

    def run(self, *items: Item) -> None:
        """Execute a block on both nodes and assert that their results are equal."""
        assert self.executor.run(*items) == self.validator.run(*items)

    def bundle(self, destination: int, source: int) -> Bundle:
        """Return a bundle that sends 5 USD from Alice to Bob."""
        bundle = self.executor.bundle(make_leg(source, Operation("send", (destination, "USD", BOB, 5))))
        self.validator.sequences = dict(self.executor.sequences)
        return bundle

    def get_results(self) -> list[str]:
        """Return the reason, or else the status, of each item in the latest block."""
        return [result.reason or result.status.name for result in self.validator.blocks[-1].results]

    def attest_roots(self) -> RootAttestation:
        """Return the attestation of delta's roots at the latest height."""
        entry = self.executor.engine.state.latest.local_entries.get(DELTA)
        assert entry is not None
        height = self.executor.engine.state.height
        return RootAttestation(DELTA, height, entry.resolved_height, entry.state_root, entry.receipt_root)


def make_blocker(pair: NodePair) -> Bundle:
    """Return a bundle that waits for delta and writes Bob's balance there."""
    access = declare(write=[make_balance_key("USD", ALICE), make_balance_key("USD", BOB)])
    blocker = pair.executor.bundle(make_leg(DELTA, transfer(BOB, 1), access=access))
    pair.validator.sequences = dict(pair.executor.sequences)
    return blocker
