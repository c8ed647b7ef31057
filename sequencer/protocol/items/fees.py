"""The parts of a bundle's fee that follow from the bundle alone (A17).

Execution adds the fees that depend on state: those for holding keys while pending (A25) and for state growth (A28).
"""

from __future__ import annotations

from sequencer.protocol.items.bundle import Bundle, BundleHeader
from sequencer.protocol.parameters import Parameters

NONCE_KEY_BYTES = 108
"""The state size of the sequence number that a nonce key's first bundle creates."""
DELIVERY_BYTES = 223
"""The most state that a delivery creates: the delivered id and the recipient's balance."""
MAX_FRAMING_BYTES = 39
"""The most by which an item is longer than `Bundle.size`: its kind and the headers of two arrays and 17 signatures."""


def compute_min_fee(header: BundleHeader, item_bytes: int, parameters: Parameters) -> int:
    """Return a lower bound on the fee of a bundle that has not been decoded, given the length of its item."""
    nonce_key_fee = parameters.fee_per_state_byte * NONCE_KEY_BYTES * (header.sequence == 0)
    return parameters.fee_base + nonce_key_fee + parameters.fee_per_byte * max(item_bytes - MAX_FRAMING_BYTES, 0)


def compute_prepaid_bytes(bundle: Bundle) -> int:
    """Return the state growth that admission permits. It cannot be refused later, so it is paid in advance (A28)."""
    return NONCE_KEY_BYTES * (bundle.sequence == 0) + DELIVERY_BYTES * bundle.send_count


def compute_inclusion_fee(bundle: Bundle, parameters: Parameters) -> int:
    """Return the part of the fee that pays for ordering, checking and storage, which is due even after a timeout."""
    return (
        parameters.fee_base
        + parameters.fee_per_byte * bundle.size
        + parameters.fee_per_work * (bundle.work - 1)
        + parameters.fee_per_state_byte * compute_prepaid_bytes(bundle)
    )


def compute_fee(bundle: Bundle, parameters: Parameters, heights_pending: int = 0) -> int:
    """Return the full fee. Only bundles that touch an external rollup pay for the heights spent pending."""
    fee = compute_inclusion_fee(bundle, parameters) + parameters.fee_per_operation * bundle.operation_count
    if heights_pending and bundle.decide_within:
        fee += parameters.fee_per_rollup_height * len(bundle.rollups) * min(heights_pending, bundle.decide_within)
    return fee


def compute_max_fee(bundle: Bundle, parameters: Parameters) -> int:
    """Return the bundle's maximum fee, which is withheld while it is pending."""
    return compute_fee(bundle, parameters, bundle.decide_within)
