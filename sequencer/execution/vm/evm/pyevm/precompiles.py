"""The precompiled contracts. One that could run for longer than a slice is disabled or bounded by default (A34)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from eth.exceptions import VMError
from eth.vm.forks.berlin.computation import _compute_modexp_gas_fee_eip_2565
from eth.vm.forks.cancun.computation import CancunComputation

MAX_MODEXP_OPERAND_BYTES = 512
MAX_MODEXP_EXPONENT_BYTES = 32
_MODEXP, _PAIRING, _BLAKE2, _POINT_EVALUATION = (number.to_bytes(20) for number in (5, 8, 9, 10))


class PrecompileDisabled(VMError):
    """The call fails and consumes its gas, like one with invalid input."""


def _read(data: bytes, start: int, length: int) -> int:
    return int.from_bytes(data[start : start + length].ljust(length, b"\0"))


def _modexp(computation: Any) -> None:
    """Replace py-evm's version, which returns 0 instead of 1 for an empty base and the exponent 0."""
    data = computation.msg.data_as_bytes
    computation.consume_gas(_compute_modexp_gas_fee_eip_2565(data), "MODEXP")
    base_length, exponent_length, length = (_read(data, start, 32) for start in (0, 32, 64))
    modulus = _read(data, 96 + base_length + exponent_length, length)
    result = modulus and pow(_read(data, 96, base_length), _read(data, 96 + base_length, exponent_length), modulus)
    computation.output = result.to_bytes(length)


def _bounded_modexp(computation: Any) -> None:
    base_length, exponent_length, length = (_read(computation.msg.data_as_bytes, start, 32) for start in (0, 32, 64))
    if max(base_length, length) > MAX_MODEXP_OPERAND_BYTES or exponent_length > MAX_MODEXP_EXPONENT_BYTES:
        raise PrecompileDisabled
    _modexp(computation)


def _fail(computation: Any) -> None:
    raise PrecompileDisabled


ALL_PRECOMPILES: dict[bytes, Callable[[Any], object]] = {**CancunComputation.get_precompiles(), _MODEXP: _modexp}
BOUNDED_PRECOMPILES = {
    **ALL_PRECOMPILES,
    _MODEXP: _bounded_modexp,
    **dict.fromkeys((_PAIRING, _BLAKE2, _POINT_EVALUATION), _fail),
}
