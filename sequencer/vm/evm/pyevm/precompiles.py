"""The precompiled contracts. One that could run for longer than a slice is disabled or bounded by default (A34)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from coincurve import PublicKey
from Crypto.Hash import RIPEMD160
from eth.exceptions import VMError
from eth.vm.forks.berlin.computation import _compute_modexp_gas_fee_eip_2565
from eth.vm.forks.cancun.computation import CancunComputation

from sequencer.protocol.ethereum.hashing import keccak
from sequencer.vm.evm.execution import GAS_PER_SLICE

MAX_MODEXP_OPERAND_BYTES = 512
MAX_MODEXP_EXPONENT_BYTES = 32
_ECRECOVER, _RIPEMD160, _MODEXP, _ECMUL, _PAIRING, _BLAKE2, _POINT_EVALUATION = (
    number.to_bytes(20) for number in (1, 3, 5, 7, 8, 9, 10)
)


class PrecompileDisabled(VMError):
    """The call fails and consumes its gas, like one with invalid input."""


def _read(data: bytes, start: int, length: int) -> int:
    return int.from_bytes(data[start : start + length].ljust(length, b"\0"))


def _ecrecover(computation: Any) -> None:
    """Replace py-evm's version, whose implementation depends on an environment variable."""
    computation.consume_gas(3_000, "ECRECOVER")
    data = computation.msg.data_as_bytes[:128].ljust(128, b"\0")
    if (v := _read(data, 32, 32)) in (27, 28):
        try:
            key = PublicKey.from_signature_and_message(data[64:] + bytes((v - 27,)), data[:32], None)
        except ValueError:
            return
        computation.output = bytes(12) + keccak(key.format(compressed=False)[1:])[12:]


def _ripemd160(computation: Any) -> None:
    """Replace py-evm's version, which raises an error if the machine's OpenSSL lacks this hash."""
    data = computation.msg.data_as_bytes
    computation.consume_gas(600 + 120 * ((len(data) + 31) // 32), "RIPEMD160")
    computation.output = bytes(12) + RIPEMD160.new(data).digest()


def _ecmul(computation: Any) -> None:
    """End the slice after each multiplication, which takes far longer than its gas suggests."""
    CancunComputation.get_precompiles()[_ECMUL](computation)
    computation.state.next_pause += GAS_PER_SLICE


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


ALL_PRECOMPILES: dict[bytes, Callable[[Any], object]] = {
    **CancunComputation.get_precompiles(),
    _ECRECOVER: _ecrecover,
    _RIPEMD160: _ripemd160,
    _MODEXP: _modexp,
    _ECMUL: _ecmul,
}
BOUNDED_PRECOMPILES = {
    **ALL_PRECOMPILES,
    _MODEXP: _bounded_modexp,
    **dict.fromkeys((_PAIRING, _BLAKE2, _POINT_EVALUATION), _fail),
}
