"""A chain with native and split rollups whose certificates the test writes itself: no executors, no network.

The small network of `tests.support.execution` with a fourth rollup that three executors run.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from sequencer.crypto.signatures import Ed25519Signer, Verifier, verify_ed25519
from sequencer.execution.atomicity.pending_record import PendingRecord
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.types.attestation import (
    Attestation,
    ExecutorCertificate,
    ExecutorVote,
    LegOutput,
    Verdict,
    VerdictAttestation,
    compute_assumption,
    compute_attestation_signing_bytes,
    make_executor_certificate,
)
from sequencer.types.bundle import AccessMode, AccessSet, Bundle, Leg, Operation, OutputReference
from sequencer.types.cross_rollup import MessageDelivery
from sequencer.types.executed import ExecutedBlock
from sequencer.types.genesis import Genesis, GenesisExecutor, Rollup, RollupKind
from sequencer.types.item import CheckedItem, SignedBundle, check_item
from sequencer.types.outcome import Status
from sequencer.types.primitives import Address, Digest
from tests.support.execution import ALICE, GENESIS, EngineHarness, make_leg, sign_token, verify_token

DELTA, EPSILON = 4, 5
"""Split rollups with the machine transfer; delta has three executors, epsilon one."""
EXECUTOR_SIGNERS = tuple(Ed25519Signer(bytes([number]) * 32) for number in range(50, 54))
"""Three of delta, then the one of epsilon."""
_EXECUTORS = tuple(GenesisExecutor(f"executor-{i}", signer.public_key) for i, signer in enumerate(EXECUTOR_SIGNERS))
EXTERNAL_GENESIS = replace(
    GENESIS,
    rollups=(
        *GENESIS.rollups,
        Rollup(DELTA, "delta", "transfer", RollupKind.EXTERNAL, GENESIS.rollups[0].state, _EXECUTORS[:3]),
        Rollup(EPSILON, "epsilon", "transfer", RollupKind.EXTERNAL, GENESIS.rollups[0].state, _EXECUTORS[3:]),
    ),
)


def sign_attestation(statement: Attestation, signers: Sequence[int] = (0, 1)) -> ExecutorCertificate:
    """Return delta's certificate of a statement."""
    message = compute_attestation_signing_bytes(EXTERNAL_GENESIS.chain_id, statement)
    return make_executor_certificate(ExecutorVote(statement, i, EXECUTOR_SIGNERS[i].sign(message)) for i in signers)


def check(item: bytes, verifier: Verifier = verify_ed25519) -> CheckedItem:
    """Apply the stateless checks of the split network."""
    return check_item(item, EXTERNAL_GENESIS.item_rules, verifier)


def check_legs(*legs: Leg, decide_within: int = 0) -> CheckedItem:
    """Apply the stateless checks to a bundle of ALICE's with these legs."""
    bundle = Bundle(EXTERNAL_GENESIS.chain_id, ALICE, 0, 0, 0, 9, decide_within, (), legs)
    signatures = tuple(sign_token(signer, bundle.signing_bytes) for signer in bundle.signers)
    return check(SignedBundle(bundle, signatures).item_bytes, verify_token)


def burn(amount: int | OutputReference, asset: str = "USD") -> Operation:
    """Return a burn."""
    return Operation("burn", (asset, amount))


def mint(amount: int | OutputReference, asset: str = "USD") -> Operation:
    """Return a mint to ALICE."""
    return Operation("mint", (asset, ALICE, amount))


EMPTY_ASSUMPTION = compute_assumption((), ())
"""What a verdict rests on that rests on nothing."""
DECIDE_WITHIN = 10
"""Heights that the bundles here grant, unless said otherwise."""

Item = Bundle | Attestation | MessageDelivery


def certify(statement: Attestation) -> ExecutorCertificate:
    """Return a certificate as the stateless checks let it pass; they are not what is tested here."""
    return ExecutorCertificate(statement, (0, 1), (bytes(64), bytes(64)))


def declare(*, read: Iterable[str] = (), write: Iterable[str] = ()) -> AccessSet:
    """Return an access set."""
    return tuple(sorted([(key, AccessMode.READ) for key in read] + [(key, AccessMode.WRITE) for key in write]))


def write_leg(
    rollup: int, *keys: str, value: int = 1, signer: Address = ALICE, read: Iterable[str] = (), add: bool = False
) -> Leg:
    """Return a leg that declares and writes these keys below kv/, and reads others."""
    names = [f"kv/{key}" for key in keys]
    operations = [Operation("add" if add else "set", (name, value)) for name in names]
    access = declare(read=[f"kv/{key}" for key in read], write=names)
    return make_leg(rollup, *operations, signer=signer, access=access)


@dataclass
class ExternalHarness(EngineHarness):
    """Executes items; what is undecided is certified by hand."""

    genesis: Genesis = EXTERNAL_GENESIS
    runs: frozenset[int] = frozenset()

    def __post_init__(self) -> None:
        self.engine = ExecutionEngine(self.genesis, self.runs)

    def bundle(
        self,
        *legs: Leg,
        within: int | None = None,
        payer: Address = ALICE,
        channel: int = 0,
        deps: tuple[Digest, ...] = (),
    ) -> Bundle:
        """Return a bundle with the payer's next sequence; `within` is `WITHIN` iff a leg is split."""
        is_external = any(leg.rollup in (DELTA, EPSILON) for leg in legs)
        bundle = self.make_bundle(*legs, payer=payer, channel=channel, deps=deps)
        return replace(bundle, decide_within=(DECIDE_WITHIN if is_external else 0) if within is None else within)

    def run(self, *items: Item) -> ExecutedBlock:
        """Execute one block of bundles, certified statements and deliveries."""
        return self.execute_items([self.make_item(item) for item in items])

    def make_item(self, item: Item) -> tuple[bytes, CheckedItem]:
        """Return an item as ordering hands it over."""
        if isinstance(item, Bundle):
            signed = SignedBundle(item, tuple(sign_token(signer, item.signing_bytes) for signer in item.signers))
            return signed.item_bytes, signed
        if isinstance(item, MessageDelivery):
            return item.item_bytes, item
        certificate = certify(item)
        return certificate.item_bytes, certificate

    def run_until(self, height: int) -> ExecutedBlock:
        """Execute empty blocks up to `height`."""
        while self.engine.height < height:
            self.run()
        return self.blocks[-1]

    def get_pending(self, bundle: Bundle) -> PendingRecord:
        """Return what the table says of an undecided bundle."""
        pending = self.engine.get_pending(bundle.id)
        assert pending is not None
        return pending

    def get_reasons(self) -> list[str]:
        """Return the reasons of the newest block's decisions, COMMIT for none, in order of decision."""
        return [decision.reason or "COMMIT" for decision in self.blocks[-1].decisions]

    def restart(self) -> None:
        """Go on from a snapshot of the newest block."""
        snapshot = self.engine.take_snapshot()
        self.engine = ExecutionEngine.restore(self.genesis, snapshot, self.engine.header, self.runs)
        assert self.engine.take_snapshot() == snapshot


Link = tuple[Digest, Status, Digest]


def link(bundle: Bundle, status: Status = Status.COMMIT, assumption: Digest = EMPTY_ASSUMPTION) -> Link:
    """Return what stands for an ancestor in an assumption."""
    return (bundle.id, status, assumption)


def yes_verdict(
    bundle: Bundle,
    rollup: int = DELTA,
    links: Sequence[Link] = (),
    inputs: Sequence[LegOutput] = (),
    outputs: tuple[LegOutput, ...] = (),
) -> VerdictAttestation:
    """Return the verdict YES under this assumption."""
    assumption = compute_assumption(links, inputs)
    return VerdictAttestation(rollup, bundle.id, Verdict.YES, "", outputs, assumption)


def no_verdict(
    bundle: Bundle, rollup: int = DELTA, links: Sequence[Link] = (), reason: str = "TOO_LOW@legs[0].conditions[0]"
) -> VerdictAttestation:
    """Return the verdict NO under this assumption."""
    return VerdictAttestation(rollup, bundle.id, Verdict.NO, reason, (), compute_assumption(links, ()))
