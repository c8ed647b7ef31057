"""An executor's comparison of the certificates in the log with its own results (A12).

A dispute is a certificate that contradicts those results. Its signatures prove who signed it, but only a node that
executes the rollup can confirm that it is false. Disputes are therefore local and never affect outcomes. They survive a
restart because the executor's snapshots include them and replay finds the later ones again.
"""

from __future__ import annotations

from msgspec import structs

from sequencer.execution.security.step_log import StepLog, StepLogRecord
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import WireStruct, cached_property
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.items.attestation import (
    Assertion,
    ExecutorCertificate,
    HeartbeatAttestation,
    RootAttestation,
    VerdictAttestation,
)
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.primitives import Digest, Height
from sequencer.protocol.results.proofs import decode_certificate_file, encode_certificate_file
from sequencer.vm.evaluation import RollupResult

AUDITED_HEIGHTS = 1_024
"""The number of recent heights whose certified roots an executor can check."""
MAX_KEPT_CERTIFICATES = 8_192
"""The number of certificates that are kept as evidence until an execution client has built their blocks (A38)."""
MAX_REPEATED_DISPUTES = 16
"""Beyond this number for one offence, a dispute is kept only if it names a new signer or freezes the rollup."""


class Dispute(WireStruct, frozen=True, dict=True):
    """A certificate that took effect although this executor computed another result."""

    certificate_file: bytes
    offence: str
    """What was certified, such as "a false YES"."""

    @cached_property
    def certificate(self) -> ExecutorCertificate:
        return decode_certificate_file(self.certificate_file)

    def list_signers(self, genesis: Genesis) -> tuple[str, ...]:
        """Return the names of the executors that signed the certificate."""
        executors = genesis.get_rollup(self.certificate.attestation.rollup).executors
        return tuple(executors[index].name for index in self.certificate.signers)

    def describe(self, genesis: Genesis) -> str:
        """Return a sentence that names the signers, the rollup and the bundle or height."""
        attestation = self.certificate.attestation
        subject = f"height {attestation.number}"
        if isinstance(attestation, VerdictAttestation):
            subject = f"bundle 0x{attestation.bundle_id.hex()}"
        signers = ", ".join(self.list_signers(genesis))
        rollup = genesis.get_rollup(attestation.rollup).name
        return f"{signers} certified {self.offence} for {subject} on rollup {rollup} (A12)"


class AuditRecord(WireStruct, frozen=True):
    """The state of an `Auditor`, as stored in a snapshot."""

    disputes: tuple[Dispute, ...] = ()
    verdicts: tuple[tuple[bytes, ...], ...] = ()
    """The certificate files of each undecided bundle."""
    roots: tuple[tuple[Height, Digest], ...] = ()
    steps: StepLogRecord = StepLogRecord()


class Auditor:
    """Checks the certificates of one external rollup that this node executes."""

    def __init__(self, record: AuditRecord) -> None:
        self.disputes = list(record.disputes)
        self.steps = StepLog(record.steps)
        """Empty unless the rollup is secured."""
        self._roots = dict(record.roots)
        """The digest of the correct root attestation at each recent height."""
        self._verdicts: dict[Digest, dict[Digest, ExecutorCertificate]] = {}
        """Certificates by bundle id and assumption. The pending table bounds them, but does not keep signatures."""
        self.kept: dict[Digest, ExecutorCertificate] = {}
        """Recent certificates that only an execution client can check. A YES is under its bundle's id, and roots are
        under their block's hash. Snapshots omit them.
        """
        for files in record.verdicts:
            for file in files:
                self.on_certificate(decode_certificate_file(file))

    def make_record(self) -> AuditRecord:
        """Return an immutable copy of the current state."""
        verdicts = tuple(tuple(map(encode_certificate_file, verdict.values())) for verdict in self._verdicts.values())
        return AuditRecord(tuple(self.disputes), verdicts, tuple(self._roots.items()), self.steps.make_record())

    def on_executed(self, height: Height, entry: ExecutionEntry) -> None:
        """Remember the roots that this node computed at a height."""
        attestation = RootAttestation(
            entry.namespace, height, entry.resolved_height, entry.state_root, entry.receipt_root
        )
        self._roots[height] = attestation.digest
        self._roots.pop(height - AUDITED_HEIGHTS, None)

    def on_certificate(self, certificate: ExecutorCertificate, has_geth: bool = False) -> None:
        """Compare certified roots with this node's own, or keep a certified verdict until its bundle is decided.

        If the rollup has an execution client, the receipt root is a block hash that the engine does not know (A38).
        """
        match attestation := certificate.attestation:
            case VerdictAttestation():
                self._verdicts.setdefault(attestation.bundle_id, {})[attestation.assumption] = certificate
            case RootAttestation():
                if has_geth:
                    self._keep(attestation.receipt_root, certificate)
                    attestation = structs.replace(attestation, receipt_root=ZERO_DIGEST)
                if self._roots.get(attestation.height) not in (None, attestation.digest):
                    self._report(certificate, "false roots", freezes=False)
            case HeartbeatAttestation() | Assertion():
                pass

    def check_verdict(self, certified: VerdictAttestation, result: RollupResult, freezes: bool) -> bool:
        """Return whether a verdict under the final assumption equals the local result. If not, record a dispute."""
        if certified.verdict is not result.verdict:
            offence = f"a false {certified.verdict.name}"
        elif certified.outputs != result.outputs:
            offence = "false outputs"
        elif certified.reason != result.reason:
            offence = "a false reason"
        else:
            return True
        if certificate := self._verdicts.get(certified.bundle_id, {}).get(certified.assumption):
            self._report(certificate, offence, freezes)  # State sync skips the certificates of its blocks.
        return False

    def keep_certificate(self, bundle_id: Digest, assumption: Digest) -> None:
        """Keep the certificate with which a bundle commits, if it has one."""
        if (certificate := self._verdicts.get(bundle_id, {}).get(assumption)) is not None:
            self._keep(bundle_id, certificate)

    def _keep(self, subject: Digest, certificate: ExecutorCertificate) -> None:
        self.kept[subject] = certificate
        if len(self.kept) > MAX_KEPT_CERTIFICATES:
            del self.kept[next(iter(self.kept))]

    def on_decided(self, bundle_id: Digest) -> None:
        """Discard a bundle's certificates."""
        self._verdicts.pop(bundle_id, None)

    def _report(self, certificate: ExecutorCertificate, offence: str, freezes: bool) -> None:
        named = {signer for dispute in self.disputes for signer in dispute.certificate.signers}
        repeats = sum(dispute.offence == offence for dispute in self.disputes)
        if freezes or repeats < MAX_REPEATED_DISPUTES or not named.issuperset(certificate.signers):
            self.disputes.append(Dispute(encode_certificate_file(certificate), offence))
