"""The parts of a bundle's fee that follow from the bundle alone (A17).

Execution adds the fees that depend on state: those for holding keys while pending (A25) and for state growth (A28).
"""

from __future__ import annotations

from sequencer.protocol.items.bundle import Bundle, BundleHeader
from sequencer.protocol.parameters import Parameters

NONCE_KEY_BYTES = 108
"""The state size of the sequence number that a nonce key's first bundle creates."""
DELIVERY_BYTES = 121
"""The most state that a delivery creates: the recipient's balance."""
MAX_FRAMING_BYTES = 39
"""The most by which an item is longer than `Bundle.size`: its kind and the headers of two arrays and 17 signatures."""


def compute_min_fee(header: BundleHeader, item_bytes: int, parameters: Parameters) -> int:
    """Return a lower bound on the fee of a bundle that has not been decoded, given the length of its item."""
    nonce_key_fee = parameters.fee_per_state_byte * NONCE_KEY_BYTES * (header.sequence == 0)
    return parameters.fee_base + nonce_key_fee + parameters.fee_per_byte * max(item_bytes - MAX_FRAMING_BYTES, 0)


def compute_prepaid_bytes(bundle: Bundle) -> int:
    """Return the state growth that admission permits. It cannot be refused later, so it is paid in advance (A28)."""
    return NONCE_KEY_BYTES * (bundle.sequence == 0) + DELIVERY_BYTES * sum(bundle.sends.values())


def compute_fee(bundle: Bundle, parameters: Parameters) -> int:
    """Return the fee for ordering, executing and storing a bundle, which is due whatever its outcome."""
    return (
        parameters.fee_base
        + parameters.fee_per_byte * bundle.size
        + parameters.fee_per_work * (bundle.work - 1)
        + parameters.fee_per_state_byte * compute_prepaid_bytes(bundle)
    )
