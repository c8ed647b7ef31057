"""EVM programs that cost a node as much time or memory per gas as possible, and a small assembler for them."""

from hashlib import sha256
from typing import NamedTuple

# fmt: off
OPCODES = {
    "STOP": 0x00, "ADD": 0x01, "MUL": 0x02, "EXP": 0x0A, "LT": 0x10, "KECCAK256": 0x20, "ADDRESS": 0x30,
    "CALLDATALOAD": 0x35, "CODESIZE": 0x38, "CODECOPY": 0x39, "EXTCODECOPY": 0x3C, "BLOCKHASH": 0x40,
    "SELFBALANCE": 0x47, "POP": 0x50, "MLOAD": 0x51, "MSTORE": 0x52, "SLOAD": 0x54, "SSTORE": 0x55, "JUMP": 0x56,
    "JUMPI": 0x57, "GAS": 0x5A, "JUMPDEST": 0x5B, "TLOAD": 0x5C, "TSTORE": 0x5D, "MCOPY": 0x5E, "DUP1": 0x80,
    "LOG0": 0xA0, "LOG4": 0xA4, "CREATE": 0xF0, "CALL": 0xF1, "RETURN": 0xF3, "DELEGATECALL": 0xF4, "CREATE2": 0xF5,
    "STATICCALL": 0xFA, "REVERT": 0xFD, "INVALID": 0xFE, "SELFDESTRUCT": 0xFF,
}
# fmt: on
MAX_WORD = 2**256 - 1
MAX_CODE_BYTES = 24_576
TARGET = 0xC0DE0000
"""The address of a program."""
HELPER = 0xC0DE0001
"""The address of its first helper contract."""
LARGE = 1_000_000
"""Memory of this many bytes costs 2 million gas."""


def push(value: int) -> bytes:
    """Return the shortest instruction that pushes a value."""
    size = (value.bit_length() + 7) // 8
    return bytes((0x5F + size,)) + value.to_bytes(size)


def op(name: str, *arguments: int | bytes) -> bytes:
    """Return the code of `name(arguments)` as in Yul. An argument is a constant, or code that pushes one value."""
    operands = b"".join(push(argument) if isinstance(argument, int) else argument for argument in arguments[::-1])
    return operands + bytes((OPCODES[name],))


GAS = op("GAS")


def repeat(body: bytes, setup: bytes = b"", reserve: int = 100_000) -> bytes:
    """Return code that runs `setup` and then repeats `body` until less than `reserve` gas is left."""
    return setup + op("JUMPDEST") + body + op("JUMPI", len(setup), op("LT", reserve, GAS))


def call(address: int | bytes, input_bytes: int = 0, gas: int | bytes = GAS) -> bytes:
    """Return code that calls an address with the start of memory as its input, and ignores the result."""
    return op("POP", op("CALL", gas, address, 0, 0, input_bytes, 0, 0))


def store(*words: int) -> bytes:
    """Return code that writes words of 32 bytes to the start of memory."""
    return b"".join(op("MSTORE", 32 * index, word) for index, word in enumerate(words))


def store_code(code: bytes) -> bytes:
    """Return code that writes `code` to the start of memory."""
    return store(*(int.from_bytes(code[start : start + 32].ljust(32, b"\0")) for start in range(0, len(code), 32)))


class Program(NamedTuple):
    """Code that succeeds after it has spent most of a transaction's gas."""

    code: bytes
    helpers: tuple[bytes, ...] = ()

    @property
    def contracts(self) -> dict[bytes, bytes]:
        return {address.to_bytes(20): code for address, code in enumerate((self.code, *self.helpers), TARGET)}


def _create_repeatedly(name: str, initcode: bytes, size: int = 0, change: bytes = b"") -> Program:
    salt = (0,) if name == "CREATE2" else ()
    return Program(repeat(change + op("POP", op(name, 0, 0, size or len(initcode), *salt)), store_code(initcode)))


_JUMP_ONCE = op("JUMP", 3) + op("JUMPDEST") + op("STOP")
_LARGE_CONTRACTS = tuple((_JUMP_ONCE + number.to_bytes(2)).ljust(MAX_CODE_BYTES, b"\0") for number in range(300))
_COLLIDING_SLOT = op("MUL", GAS, 2**61 - 1)  # Python hashes integers modulo this prime.
_SIGNATURE_R = 0x79BE667EF9DCBBAC55A06295CE870B07029BFCDB2DCE28D959F2815B16F81798
_RECURSE = op("JUMPI", 64, op("LT", GAS, 5_000_000)) + call(op("ADDRESS")) + op("STOP")
_P256_GENERATOR = (
    0x6B17D1F2E12C4247F8BCE6E563A440F277037D812DEB33A0F4A13945D898C296,
    0x4FE342E2FE1A7F9B8EE7EB4A7C0F9E162BCE33576B315ECECBB6406837BF51F5,
)
_BN254_GENERATORS = store(
    1,
    2,
    0x198E9393920D483A7260BFB731FB5D25F1AA493335A9E71297E485B7AEF312C2,
    0x1800DEEF121F1E76426A00665E5C4479674322D4F75EDADD46DEBD5CD992F6ED,
    0x090689D0585FF075EC9E99AD690C3395BC4B313370B38EF355ACDADCD122975B,
    0x12C85EA5DB8C6DEB4AAB71808DCB408FE3D1E7690C43D37B4CE6CC0166FA7DAA,
)
_BLS_INFINITY = b"\xc0".ljust(48, b"\0")
_KZG_OPENING = b"\1" + sha256(_BLS_INFINITY).digest()[1:] + (5).to_bytes(32) + bytes(32) + 2 * _BLS_INFINITY


def _map_to_bls_curve(group: int, offset: int) -> bytes:
    """Return code that writes a point of the group G1 or G2 to memory."""
    return op("MSTORE", 1_056, 7) + op("POP", op("STATICCALL", GAS, 15 + group, 1_024, 64 * group, offset, 128 * group))


def _repeat_precompile(address: int, size: int, setup: bytes) -> Program:
    """A call that fails uses up the gas, so the program then fails too."""
    return Program(repeat(op("POP", op("STATICCALL", GAS, address, 0, size, 0, 0)), setup, 300_000))


PROGRAMS = {
    "jumps": Program(repeat(op("JUMPDEST") * 1_000)),
    "exponentiation": Program(repeat(op("POP", op("EXP", MAX_WORD, MAX_WORD)))),
    "unpaid_exponentiation": Program(repeat(call(HELPER, gas=20)), (op("EXP", MAX_WORD, MAX_WORD),)),
    "small_hashes": Program(repeat(op("POP", op("KECCAK256", 0, 0)) * 100)),
    "large_hashes": Program(repeat(op("POP", op("KECCAK256", 0, LARGE)), reserve=200_000)),
    "large_copies": Program(repeat(op("MCOPY", 1, 0, LARGE))),
    "memory_expansion": Program(repeat(call(HELPER)), (op("MLOAD", 100_000),)),
    "large_call_input": Program(repeat(call(HELPER, LARGE)), (op("STOP"),)),
    "large_input_of_failing_calls": Program(repeat(call(HELPER, LARGE, gas=2)), (op("POP"),)),
    "own_balance": Program(repeat(op("POP", op("SELFBALANCE")) * 100)),
    "block_hashes": Program(repeat(op("POP", op("BLOCKHASH", 0)) * 100)),
    "calls_to_large_contracts": Program(
        repeat(b"".join(call(HELPER + number) for number in range(len(_LARGE_CONTRACTS))), reserve=900_000),
        _LARGE_CONTRACTS,
    ),
    "fresh_initcode": _create_repeatedly("CREATE", _JUMP_ONCE, 2 * MAX_CODE_BYTES, op("MSTORE", 32, GAS)),
    "selfdestructs": _create_repeatedly("CREATE", op("SELFDESTRUCT", 0)),
    "reverted_creations": _create_repeatedly("CREATE2", op("SSTORE", GAS, 1) + op("REVERT", 0, 0)),
    "new_slots": Program(repeat(op("SSTORE", GAS, 1))),
    "colliding_slots": Program(repeat(op("POP", op("SLOAD", _COLLIDING_SLOT)))),
    "colliding_transient_slots": Program(repeat(op("TSTORE", _COLLIDING_SLOT, 1))),
    "reverted_writes": Program(call(HELPER), (repeat(op("SSTORE", 0, GAS) * 10) + op("REVERT", 0, 0),)),
    "reverted_transient_writes": Program(call(HELPER), (repeat(op("TSTORE", GAS, 1) * 10) + op("REVERT", 0, 0),)),
    "logs": Program(repeat(op("LOG0", 0, 0) * 100)),
    "logs_with_topics": Program(repeat(op("LOG4", 0, 0, GAS, GAS, GAS, GAS))),
    "logs_in_a_deep_call": Program(repeat(op("LOG0", 0, 0) * 10, _RECURSE.ljust(64, b"\0"))),
    "nested_calls": Program(repeat(call(HELPER)), (call(op("ADDRESS")),)),
    "ecrecover": Program(repeat(call(1, 128), store(1, 27, _SIGNATURE_R, 1))),
    "sha256": Program(repeat(call(2, LARGE), reserve=500_000)),
    "ripemd160": Program(repeat(call(3, 100_000), reserve=500_000)),
    "small_modexp": Program(repeat(call(5, 192), store(8, 32, 8, *[MAX_WORD - 2] * 3))),
    "large_modexp": Program(repeat(call(5, 1_152), store(512, 32, 512, *range(3**161, 3**161 + 33)), 500_000)),
    "ecadd": Program(repeat(call(6, 128), store(1, 2, 1, 2))),
    "ecmul": Program(repeat(call(7, 96), store(1, 2, MAX_WORD))),
    "ecpairing": _repeat_precompile(8, 192, _BN254_GENERATORS),
    "blake2": _repeat_precompile(9, 213, store(250_000 << 224)),
    "point_evaluation": _repeat_precompile(10, 192, store_code(_KZG_OPENING)),
    "bls_g1_add": _repeat_precompile(11, 256, _map_to_bls_curve(1, 0) + _map_to_bls_curve(1, 128)),
    "bls_g1_msm": _repeat_precompile(12, 160, _map_to_bls_curve(1, 0) + op("MSTORE", 128, MAX_WORD)),
    "bls_g2_add": _repeat_precompile(13, 512, _map_to_bls_curve(2, 0) + _map_to_bls_curve(2, 256)),
    "bls_g2_msm": _repeat_precompile(14, 288, _map_to_bls_curve(2, 0) + op("MSTORE", 256, MAX_WORD)),
    "bls_pairing": _repeat_precompile(15, 384, _map_to_bls_curve(1, 0) + _map_to_bls_curve(2, 128)),
    "bls_map_to_g1": _repeat_precompile(16, 64, store(0, 7)),
    "bls_map_to_g2": _repeat_precompile(17, 128, store(0, 7, 0, 9)),
    "p256_verify": _repeat_precompile(0x100, 160, store(3**161, 3**160, 3**159, *_P256_GENERATOR)),
}
