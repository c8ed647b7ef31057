"""What an executor has found by comparing its rollups' certificates with its own execution (A12)."""

from collections.abc import Mapping

from sequencer.execution.atomicity.audit import Auditor, AuditRecord, Dispute
from sequencer.execution.extensions.secured_rollups.step_log import StepLog
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.proofs import encode_certificate_file


class Audits:
    """The auditors and the disputes of the external rollups that this node executes."""

    def __init__(self, records: Mapping[RollupId, AuditRecord]) -> None:
        self.auditors = {rollup: Auditor(record) for rollup, record in records.items()}
        self.contradicted: set[RollupId] = set()
        """The rollups whose execution client contradicts a committed block (A38d)."""
        self._client_disputes: list[Dispute] = []

    @property
    def disputes(self) -> tuple[Dispute, ...]:
        """The certificates that contradict this node's execution of an external rollup, oldest first (A12b)."""
        audited = (dispute for auditor in self.auditors.values() for dispute in auditor.disputes)
        return (*audited, *self._client_disputes)

    def freeze(self, rollup: RollupId, subject: Digest, offence: str) -> None:
        """Freeze a rollup whose execution client contradicts the YES on a bundle or a certified block hash (A38d).

        `subject` is that bundle's id or that hash. Snapshots omit the freeze, so the client is checked again after a
        restart.
        """
        self.contradicted.add(rollup)
        certificate = self.auditors[rollup].kept.get(subject)
        if certificate is not None:
            if certificate.verdicts:
                certificate = certificate.select([subject])
            self._client_disputes.append(Dispute(encode_certificate_file(certificate), offence))

    def get_step_log(self, rollup: RollupId) -> StepLog:
        """Return the recent steps of a secured rollup that this node executes, including those of an open block."""
        return self.auditors[rollup].steps
