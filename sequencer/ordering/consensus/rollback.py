"""Detect that this validator's key has signed messages that its vote log lacks (D3).

This happens when a home directory is restored from a backup, or when two nodes use one key. The validator could then
equivocate, so it must stop signing. Only certificates and finalized blocks count as proof, which Byzantine peers cannot
forge.
"""

from sequencer.ordering.consensus.view_record import ViewRecord
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.vote import Certificate
from sequencer.protocol.committee import Committee
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import Position, ValidatorIndex, View

ROLLBACK_REASON = (
    "this validator's key has signed messages that are missing from its vote log; the home was restored from a backup "
    'or another node uses the same key (D3); see "Backups" in docs/operations.md'
)


class RollbackDetector:
    """Compares the signatures that the network attributes to a validator with its own records."""

    def __init__(self, committee: Committee, own_index: ValidatorIndex, logged_view: View) -> None:
        """Start watching for forgotten signatures of the validator `own_index`.

        `logged_view` is the highest view that was signed or finalized according to the store at startup.
        """
        self._committee = committee
        self._own_index = own_index
        self._logged_view = logged_view
        self._first_proposed_view: View | None = None
        self._lane_confirmations = {own_index}
        self.is_lane_confirmed = committee.is_quorum(self._lane_confirmations)
        """Whether a quorum has reported no batch of this validator's lane that the validator has forgotten."""
        self.is_detected = False

    def on_proposed(self, view: View) -> None:
        """Record a proposal that this process signed."""
        self._first_proposed_view = self._first_proposed_view or view

    def on_position(self, peer: ValidatorIndex, position: Position, lane_top: Position) -> None:
        """Record how far a peer holds this validator's lane, and update `is_lane_confirmed`.

        The peer confirms the lane if its `position` is at most `lane_top`, the last batch that the validator remembers.
        Nothing confirms it after a rollback is detected, because a snapshot can then have raised `lane_top`.
        """
        if position <= lane_top and not self.is_detected:
            self._lane_confirmations.add(peer)
            self.is_lane_confirmed = self._committee.is_quorum(self._lane_confirmations)

    def check_certificate(self, certificate: Certificate, record: ViewRecord) -> None:
        """Set `is_detected` if a verified certificate has a vote of this validator that its vote log lacks.

        The certificate's view must be above the finalized one.
        """
        if self._own_index in certificate.signers:
            self.is_detected |= record.signed.get(RecordKind(certificate.kind)) != certificate.digest

    def check_finalized(self, header: BlockHeader, lane_top: Position | None) -> None:
        """Set `is_detected` if a finalized block shows a proposal or batch of this validator that its vote log lacks.

        `lane_top` is the position of the last logged batch, or None if the validator's lane is disabled.
        """
        is_unlogged_view = self._logged_view < header.view < (self._first_proposed_view or header.view + 1)
        self.is_detected |= is_unlogged_view and self._committee.get_leader(header.view) == self._own_index
        self.is_detected |= lane_top is not None and header.cut[self._own_index].position > lane_top
