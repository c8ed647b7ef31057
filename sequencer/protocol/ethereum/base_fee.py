"""The base fee of an EVM rollup, which follows the demand for its gas (A42).

This is the rule of EIP-1559 in the exponential form of EIP-4844, with a target per second instead of per block,
because blocks come at irregular intervals. The *excess* is the gas used above that target. Each header holds it in its
extra data, so the header determines the base fee of the next block.
"""

from __future__ import annotations

from functools import lru_cache

from sequencer.protocol.ethereum.block import MIN_BASE_FEE, Header
from sequencer.protocol.parameters import Parameters

ADJUSTMENT_SECONDS = 16
"""The fee changes by a factor of e in this time if a rollup uses all of its gas or none, or by about 13% in 2 s."""
MAX_EXPONENT = 22
"""Keeps the base fee within 63 bits."""


def compute_next_base_fee(parent: Header, parameters: Parameters) -> int:
    """Return the base fee of the block after `parent`, in wei."""
    scale = ADJUSTMENT_SECONDS * _get_target(parameters)
    # No sealed block exceeds the bound, but a challenger chooses the parent, and the series has a term per unit (W9).
    priced = min(_read_excess(parent) - _get_tolerance(parameters), MAX_EXPONENT * scale)
    return MIN_BASE_FEE if priced <= 0 else _multiply_by_exp(priced, scale)


def encode_excess(parent: Header, gas_used: int, timestamp: int, parameters: Parameters) -> bytes:
    """Return the extra data of the block after `parent`, which is its excess without leading zeros."""
    target = _get_target(parameters)
    # mutant: evm_excess_forgotten
    excess = max(0, _read_excess(parent) + gas_used - target * (timestamp - parent.timestamp))
    excess = min(excess, _get_tolerance(parameters) + MAX_EXPONENT * ADJUSTMENT_SECONDS * target)
    return excess.to_bytes((excess.bit_length() + 7) // 8)


def _read_excess(header: Header) -> int:
    return int.from_bytes(header.extra_data) if header.number else 0  # Block 0 has other extra data.


def _get_target(parameters: Parameters) -> int:
    return (parameters.evm_gas_per_second + 1) // 2


def _get_tolerance(parameters: Parameters) -> int:
    """Return the excess that does not raise the fee, so that neither a burst nor whole-second timestamps do."""
    return parameters.evm_gas_burst + _get_target(parameters)


@lru_cache(maxsize=64)
def _multiply_by_exp(numerator: int, denominator: int) -> int:
    """Return about `MIN_BASE_FEE` × e^(numerator / denominator), by the Taylor series in integers of EIP-4844."""
    total, term, index = 0, MIN_BASE_FEE * denominator, 0
    while term:
        total, index = total + term, index + 1
        term = term * numerator // (denominator * index)
    return total // denominator
