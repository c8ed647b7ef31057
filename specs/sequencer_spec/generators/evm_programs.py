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
from sequencer_spec.execution.security.steps import WITHDRAWAL_TOPIC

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
"""The code of `Withdrawals` on a secured rollup, where only the log matters (W9). Its calldata is the payee."""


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
        size = len(leg.data) - 64
        words = (size + 31) // 32
        log = Log(leg.to, (leg.data[:32], leg.data[32:64]), leg.data[64:])
        return _emit(evm, log, 1_157 + 6 * words + words**2 // 512 + 8 * size, gas)
    if leg.to == WITHDRAWALS_ADDRESS:
        topics = WITHDRAWAL_TOPIC, bytes(12) + leg.sender, leg.data[:32].ljust(32, b"\0")
        return _emit(evm, Log(leg.to, topics, leg.value.to_bytes(32)), 1_781, gas)
    failure, spent = _run_marker_contract(leg.data, gas)
    key = f"s/{leg.to.hex()}/{leg.data[:MARKER_BYTES].hex()}"
    return CodeResult(failure, spent, writes={} if failure else {evm.chain_id: {key: b"\1"}}, reads=(key,))


def _emit(evm: EvmRollup, log: Log, needed: int, gas: int) -> CodeResult:
    return CodeResult("", needed, logs={evm.chain_id: (log,)}) if gas >= needed else CodeResult("HALT", gas)


def _run_relay(evm: EvmRollup, leg: Transaction, gas: int) -> CodeResult:
    spent = 24 + 6 * ((len(leg.data) + 31) // 32) + COLD_GAS
    forwarded = gas - spent - (gas - spent) // 64  # A call keeps back a 64th of its gas (EIP-150).
    chain_id = int.from_bytes(leg.data[:32])
    data = leg.data[HEADER_BYTES:]
    if chain_id not in evm.call_group:
        failure = "REVERT"
        spent += 4
    elif leg.data[HEADER_BYTES - 20 : HEADER_BYTES] == EMPTY_ACCOUNT and not leg.value:
        return CodeResult("", spent + FIRST_WRITE_GAS + COLD_GAS + 19)
    elif forwarded < FIRST_WRITE_GAS + 2 * COLD_GAS:
        failure = "HALT"
        spent += forwarded
    else:
        failure, remote = _run_marker_contract(data, forwarded - FIRST_WRITE_GAS - COLD_GAS)
        spent += FIRST_WRITE_GAS + COLD_GAS + remote
    if failure or leg.value:
        return CodeResult("REVERT", spent + 22)
    return CodeResult("", spent + 19, writes={chain_id: {f"s/{MARKER_CONTRACT.hex()}/{data.hex()}": b"\1"}})


def _run_marker_contract(data: bytes, gas: int) -> tuple[str, int]:
    # The store to a new slot costs 22,100, and the other opcodes cost the rest.
    failure, needed = ("REVERT", 22_134) if len(data) > MARKER_BYTES else ("", 22_129)
    return (failure, needed) if gas >= needed else ("HALT", gas)
