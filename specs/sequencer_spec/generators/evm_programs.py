"""Five small programs and their results, from which cases and simulations take what they give to the specification.

A *marker* is a storage slot that only one leg writes, so that the state shows whether that leg took effect.
"""

import eth_abi.abi
from eth_hash.auto import keccak

from sequencer_spec.ethereum import Transaction
from sequencer_spec.evm_calls import CALLS_ADDRESS, COLD_GAS, FIRST_WRITE_GAS, SWITCH_ADDRESS
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, SENT, SENT_DATA, TAKEN, Log, Message
from sequencer_spec.execution.claims import WITHDRAWALS_ADDRESS
from sequencer_spec.execution.evm.rollup import EvmRollup
from sequencer_spec.execution.evm.transactions import CodeResult
from sequencer_spec.execution.secured_rollups.steps import WITHDRAWAL_TOPIC

MARKER_CONTRACT = b"\xc0\xde" * 10
EMPTY_ACCOUNT = b"\x9e" * 20
MARKER_BYTES = 32
HEADER_BYTES = 72
"""The chain id, the sender and the target that precede the calldata of a crossing (A45)."""
PROGRAMS = {
    MARKER_CONTRACT: bytes.fromhex(
        "6001 5f 35 55"  # sstore(calldataload(0), 1)
        "6020 36 11 600d 57 00"  # if calldatasize() <= 32: stop()
        "5b 5f 5f fd"  # revert(0, 0)
    ),
    CALLS_ADDRESS: bytes.fromhex(
        "36 5f 5f 37"  # calldatacopy(0, 0, calldatasize())
        "5f 5f 36 5f 5f 61b0d4 5a f1"  # is_success = call(gas(), SWITCH_ADDRESS, 0, 0, calldatasize(), 0, 0)
        "34 10 6016 57 5f 5f fd"  # if is_success <= callvalue(): revert(0, 0)
        "5b"
    ),
    SWITCH_ADDRESS: bytes.fromhex("5f 5f fd"),
    MAILBOX_ADDRESS: bytes.fromhex(
        "6020 35 5f 35 6040 36 03"  # topics = calldataload(0), calldataload(32); size = calldatasize() - 64
        "80 6040 5f 37 5f a2"  # calldatacopy(0, 64, size); log2(0, size, *topics)
    ),
}
"""The code by address. In place of `Calls`, a relay passes its calldata on, and reverts afterwards if it got ether.

The mailbox logs whatever its calldata says.
"""
WITHDRAWAL_PROGRAM = bytes.fromhex(
    "34 5f 52"  # mstore(0, callvalue())
    f"5f 35 33 7f{WITHDRAWAL_TOPIC.hex()} 6020 5f a3"  # log3(0, 32, WITHDRAWAL_TOPIC, caller(), calldataload(0))
)
"""The code of `Withdrawals` on a secured rollup, where only the log matters (W9e). Its calldata is the payee."""

# Gas, from Ethereum's fee schedule

COPY_WORD_GAS = 3
MEMORY_WORD_GAS = 3
LOG_GAS = 375
LOG_TOPIC_GAS = 375
LOG_BYTE_GAS = 8
NEW_SLOT_GAS = 22_100
"""The cost of an SSTORE to a cold slot that held zero."""
_OPCODE_GAS = {
    **dict.fromkeys(("STOP", "REVERT"), 0),
    "JUMPDEST": 1,
    **dict.fromkeys(("CALLDATASIZE", "CALLER", "CALLVALUE", "GAS", "POP", "PUSH0"), 2),
    **dict.fromkeys(("ADD", "CALLDATACOPY", "CALLDATALOAD", "DUP", "GT", "ISZERO", "LT", "MSTORE", "PUSH", "SUB"), 3),
    "JUMP": 8,
    "JUMPI": 10,
    "TLOAD": 100,
}


def price_opcodes(names: str) -> int:
    """Return the fixed gas of the opcodes whose names are separated by spaces. PUSH and DUP omit their numbers."""
    return sum(_OPCODE_GAS[name] for name in names.split())


def count_words(data: bytes) -> int:
    """Return the number of 32-byte words that the data takes."""
    return (len(data) + 31) // 32


def price_memory(words: int) -> int:
    """Return the gas for growing an empty memory to this many words."""
    return MEMORY_WORD_GAS * words + words**2 // 512


def price_copy(data: bytes) -> int:
    """Return the gas for copying data to an empty memory, without the fixed gas of the opcode."""
    words = count_words(data)
    return COPY_WORD_GAS * words + price_memory(words)


def price_log(log: Log) -> int:
    """Return the gas of the opcode that emits a log."""
    return LOG_GAS + LOG_TOPIC_GAS * len(log.topics) + LOG_BYTE_GAS * len(log.data)


def price_mailbox(log: Log) -> int:
    """Return the gas with which the mailbox program emits a log."""
    gas = price_opcodes("PUSH CALLDATALOAD PUSH0 CALLDATALOAD PUSH CALLDATASIZE SUB DUP PUSH PUSH0 CALLDATACOPY PUSH0")
    return gas + price_copy(log.data) + price_log(log)


RELAY_START_GAS = price_opcodes("CALLDATASIZE PUSH0 PUSH0 CALLDATACOPY PUSH0 PUSH0 CALLDATASIZE PUSH0 PUSH0 PUSH GAS")
"""The fixed gas of the relay before its call."""
RELAY_END_GAS = price_opcodes("CALLVALUE LT PUSH JUMPI JUMPDEST")
"""The gas of the relay after its call, unless it reverts."""


def encode_crossing(chain_id: int, data: bytes, target: bytes = MARKER_CONTRACT) -> bytes:
    """Return the calldata with which the relay calls the marker contract or the empty account of another chain."""
    return chain_id.to_bytes(32) + bytes(20) + target + data


def encode_send(source_chain_id: int, message: Message) -> bytes:
    """Return the calldata with which the mailbox logs that a message is sent."""
    return SENT + message.compute_key(source_chain_id) + eth_abi.abi.encode(SENT_DATA, [message.payload, *message[:4]])


def encode_take(source_chain_id: int, message: Message) -> bytes:
    """Return the calldata with which the mailbox logs that a message is taken."""
    return TAKEN + message.compute_key(source_chain_id)


def run_program(evm: EvmRollup, leg: Transaction) -> CodeResult:
    """Return the result of a call to one of the programs. Any other code is the marker contract or delegates to it."""
    gas = leg.gas - leg.intrinsic_gas
    if leg.to == CALLS_ADDRESS:
        return _run_relay(evm, leg, gas)
    if leg.to == MAILBOX_ADDRESS or evm.get_account(leg.to).code_hash == keccak(PROGRAMS[MAILBOX_ADDRESS]):
        log = Log(leg.to, (leg.data[:32], leg.data[32:64]), leg.data[64:])
        return _emit(evm, log, price_mailbox(log), gas)
    if leg.to == WITHDRAWALS_ADDRESS:
        topics = WITHDRAWAL_TOPIC, bytes(12) + leg.sender, leg.data[:32].ljust(32, b"\0")
        log = Log(leg.to, topics, leg.value.to_bytes(32))
        fixed_gas = price_opcodes("CALLVALUE PUSH0 MSTORE PUSH0 CALLDATALOAD CALLER PUSH PUSH PUSH0")
        return _emit(evm, log, fixed_gas + price_memory(words=1) + price_log(log), gas)
    failure, spent = _run_marker_contract(leg.data, gas)
    key = f"s/{leg.to.hex()}/{leg.data[:MARKER_BYTES].hex()}"
    return CodeResult(failure, spent, writes={} if failure else {evm.chain_id: {key: b"\1"}}, reads=(key,))


def _emit(evm: EvmRollup, log: Log, needed: int, gas: int) -> CodeResult:
    return CodeResult("", needed, logs={evm.chain_id: (log,)}) if gas >= needed else CodeResult("HALT", gas)


def _run_relay(evm: EvmRollup, leg: Transaction, gas: int) -> CodeResult:
    spent = RELAY_START_GAS + price_copy(leg.data) + COLD_GAS
    forwarded = gas - spent - (gas - spent) // 64  # A call keeps back a 64th of its gas (EIP-150).
    chain_id = int.from_bytes(leg.data[:32])
    data = leg.data[HEADER_BYTES:]
    if chain_id not in evm.call_group:
        failure = "REVERT"
        spent += price_opcodes("PUSH0 PUSH0 REVERT")  # The code at `SWITCH_ADDRESS` runs.
    elif leg.data[HEADER_BYTES - 20 : HEADER_BYTES] == EMPTY_ACCOUNT and not leg.value:
        return CodeResult("", spent + FIRST_WRITE_GAS + COLD_GAS + RELAY_END_GAS)
    elif forwarded < FIRST_WRITE_GAS + 2 * COLD_GAS:
        failure = "HALT"
        spent += forwarded
    else:
        failure, remote = _run_marker_contract(data, forwarded - FIRST_WRITE_GAS - COLD_GAS)
        spent += FIRST_WRITE_GAS + COLD_GAS + remote
    if failure or leg.value:
        return CodeResult("REVERT", spent + price_opcodes("CALLVALUE LT PUSH JUMPI PUSH0 PUSH0 REVERT"))
    return CodeResult("", spent + RELAY_END_GAS, writes={chain_id: {f"s/{MARKER_CONTRACT.hex()}/{data.hex()}": b"\1"}})


def _run_marker_contract(data: bytes, gas: int) -> tuple[str, int]:
    failure = "REVERT" if len(data) > MARKER_BYTES else ""
    needed = NEW_SLOT_GAS + price_opcodes("PUSH PUSH0 CALLDATALOAD PUSH CALLDATASIZE GT PUSH JUMPI")
    needed += price_opcodes("JUMPDEST PUSH0 PUSH0 REVERT" if failure else "STOP")
    return (failure, needed) if gas >= needed else ("HALT", gas)
