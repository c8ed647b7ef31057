"""The heights whose commitments a validator signs (E2)."""

from __future__ import annotations

from sequencer_spec.consensus.headers import Header, list_advances


def is_signed_height(header: Header, parent: Header, has_outcomes: bool, commitment_interval_ms: int) -> bool:
    """Return whether the block orders a batch, decides an outcome, closes its epoch or starts a time interval."""
    starts_interval = header.time_ms // commitment_interval_ms > parent.time_ms // commitment_interval_ms
    return any(list_advances(header, parent)) or has_outcomes or header.is_closing or starts_interval


def is_catching_up(height: int, certified_height: int, max_delivery_lag: int) -> bool:
    """Return whether a certificate is so far above a signed height that the validator does not sign it."""
    return certified_height >= height + max_delivery_lag
