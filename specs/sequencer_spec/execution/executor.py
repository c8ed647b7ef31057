"""Find the certificates that an executor of an external rollup disputes (A12)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from sequencer_spec.execution.commitment import compute_execution_entry
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.attestation import ExecutorCertificate, RootAttestation
from sequencer_spec.types.primitives import Height, RollupId

AUDITED_HEIGHTS = 1_024


def make_root_attestation(state: ChainState, rollup: RollupId) -> RootAttestation:
    """Return the roots that a correct executor signs after the latest block (A11)."""
    _, resolved_height, state_root, receipt_root = compute_execution_entry(state, rollup)
    return RootAttestation(rollup, state.height, resolved_height, state_root, receipt_root)


class Executor:
    """Compares the certificates of one rollup with the results of executing it."""

    def __init__(self, state: ChainState, rollup: RollupId) -> None:
        self.disputes: list[ExecutorCertificate] = []
        self._state = state
        self._rollup = rollup
        self._roots: dict[Height, RootAttestation] = {}

    def audit_block(self, admitted: Iterable[ExecutorCertificate]) -> None:
        """Dispute what the latest block has shown to be false, given the certificates that it admitted."""
        state, rollup = self._state, self._rollup
        for certificate in admitted:
            attestation = certificate.attestation
            own = self._roots.get(attestation.height) if isinstance(attestation, RootAttestation) else None
            if own and isinstance(attestation, RootAttestation) and state.list_geth_rollups([rollup]):
                own = replace(own, receipt_root=attestation.receipt_root)  # Only its client knows the hash (A38).
            if attestation.rollup == rollup and own not in (None, attestation):
                self.disputes.append(certificate)
        for entry in state.decided:
            if (entry.item_id, rollup) in state.false_verdicts:
                verdict = entry.certificates[rollup, entry.compute_assumption(rollup)]
                self.disputes.append(entry.evidence[verdict].select([entry.item_id]))
        if rollup in state.base and rollup not in state.frozen:
            self._roots[state.height] = make_root_attestation(state, rollup)
        self._roots.pop(state.height - AUDITED_HEIGHTS, None)
