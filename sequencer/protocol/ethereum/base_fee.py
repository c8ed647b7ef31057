"""The base fee of an EVM rollup, which is the price of its gas (A42).

Each header holds the excess in its extra data, so the header determines the base fee of the next block. An embedded
rollup copies the excess from the system state. On an external one it stays zero, because wrappers pay for congestion.
"""

from sequencer.protocol.ethereum.block import Header
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.pricing import Resource, make_price_rule


def compute_next_base_fee(parent: Header, parameters: Parameters) -> int:
    """Return the base fee of the block after `parent`, in wei."""
    return make_price_rule(Resource.GAS, parameters).compute_price(read_excess(parent))


def predict_excess(parent: Header, gas_used: int, timestamp: int, parameters: Parameters) -> int:
    """Return the excess of a simulated block after `parent` on an embedded rollup, from its gas alone."""
    rule = make_price_rule(Resource.GAS, parameters)
    return rule.limit_excess(read_excess(parent) + gas_used - rule.target * max(0, timestamp - parent.timestamp))


def encode_excess(excess: int) -> bytes:
    """Return the extra data of a block, which is its excess without leading zeros."""
    return excess.to_bytes((excess.bit_length() + 7) // 8)


def read_excess(header: Header) -> int:
    """Return the excess that a header records."""
    return int.from_bytes(header.extra_data) if header.number else 0  # Block 0 has other extra data.
