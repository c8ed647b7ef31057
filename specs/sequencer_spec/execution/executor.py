"""Find the certificates that an executor of an external rollup disputes (A12b)."""

from collections.abc import Iterable
from dataclasses import replace

from sequencer_spec.execution.certificates import AUDITED_HEIGHTS
from sequencer_spec.execution.commitment import compute_execution_entry
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.attestation import ExecutorCertificate, RootAttestation
from sequencer_spec.types.primitives import Height, RollupId


def make_root_attestation(state: ChainState, rollup: RollupId) -> RootAttestation:
    """Return the roots that a correct executor signs after the latest block (A11b)."""
    _, resolved_height, state_root, receipt_root = compute_execution_entry(state, rollup)
    return RootAttestation(rollup, state.height, resolved_height, state_root, receipt_root)


class Executor:
    """Compares the certificates of one rollup with the results of executing it (A12b)."""

    def __init__(self, state: ChainState, rollup: RollupId) -> None:
        """Start without disputes, and without roots to compare certificates with (A12b)."""
        self.disputes: list[ExecutorCertificate] = []
        self._state = state
        self._rollup = rollup
        self._roots: dict[Height, RootAttestation] = {}

    def audit_block(self, admitted: Iterable[ExecutorCertificate]) -> None:
        """Dispute the false roots that the latest block has admitted, and the false verdicts that counted (A12b)."""
        state = self._state
        rollup = self._rollup

        for certificate in admitted:
            if self._has_false_roots(certificate):
                self.disputes.append(certificate)

        for entry in state.decided:
            if (entry.item_id, rollup) in state.false_verdicts:
                verdict = entry.stored_verdicts[rollup, entry.compute_assumption(rollup)]
                self.disputes.append(entry.verdict_certificates[verdict].select([entry.item_id]))

        if rollup in state.base and rollup not in state.frozen:
            self._roots[state.height] = make_root_attestation(state, rollup)
        self._roots.pop(state.height - AUDITED_HEIGHTS, None)

    def _has_false_roots(self, certificate: ExecutorCertificate) -> bool:
        """Return whether certified roots differ from the executor's own at a recent height (A12b)."""
        certified = certificate.attestation
        if not isinstance(certified, RootAttestation) or certified.rollup != self._rollup:
            return False

        own = self._roots.get(certified.height)
        if own is None:
            return False
        if self._state.list_rollups_with_clients([self._rollup]):
            own = replace(own, receipt_root=certified.receipt_root)  # Only its client knows the hash (A38c).
        return own != certified
