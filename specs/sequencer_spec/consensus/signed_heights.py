"""The heights whose commitments a validator signs (E2)."""

from sequencer_spec.consensus.headers import Header, list_advances


def is_signed_height(header: Header, parent: Header, has_outcomes: bool, commitment_interval_ms: int) -> bool:
    """Return whether validators sign the commitment of a block (E2).

    They do if it orders a batch, decides an outcome, closes its epoch or starts a new interval of block time.
    """
    starts_interval = header.time_ms // commitment_interval_ms > parent.time_ms // commitment_interval_ms
    orders_batch = any(list_advances(header, parent))
    return orders_batch or has_outcomes or header.is_closing or starts_interval


def is_catching_up(height: int, certified_height: int, max_delivery_lag: int) -> bool:
    """Return whether a commitment certificate is so far above a signed height that a validator skips it (E2)."""
    return certified_height >= height + max_delivery_lag
