"""A small program that takes the place of `EtherVault` in simulations, and its result (A57).

The reference interpreter has no EVM, so it cannot run the real contract. This program moves ether and messages as the
contract does, which is all that nodes see of it. It trusts its calldata, and leaves withdrawn ether with the caller.
The calldata is a selector, the advance, the wei to release, and the calldata for the simulated mailbox.
"""

from dataclasses import replace

from sequencer_spec.ethereum import Transaction
from sequencer_spec.evm_calls import COLD_GAS
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS
from sequencer_spec.execution.evm.rollup import Account, EvmRollup
from sequencer_spec.execution.evm.transactions import CodeResult
from sequencer_spec.execution.evm.vault import RELEASE_SELECTOR, VAULT_ADDRESS
from sequencer_spec.generators.evm_programs import run_program

VAULT_PROGRAM = bytes.fromhex(
    "6024 35 6004 35 11 15 600e 57 5f 5f fd 5b"  # if advance > wei: revert(0, 0)
    "6044 36 03 6044 5f 37"  # calldatacopy(0, 68, calldatasize() - 68)
    "5f 5f 6044 36 03 5f 5f 61b0d2 5a f1"  # call(gas(), MAILBOX_ADDRESS, 0, 0, calldatasize() - 68, 0, 0)
    "5f 5f 5f 5f 6004 35 6024 35 03 33 5f f1"  # call(0, caller(), wei - advance, 0, 0, 0, 0)
)
_HEADER_BYTES = 68
_REVERT_GAS = 35
_FIXED_GAS = 196 + COLD_GAS
_PAYMENT_GAS = 6_700
"""What a value adds to the cost of a call whose recipient returns the stipend."""


def encode_lock(mailbox_data: bytes) -> bytes:
    """Return the calldata with which the vault keeps the call's value and calls the mailbox."""
    return bytes(_HEADER_BYTES) + mailbox_data


def encode_release(mailbox_data: bytes, *, wei: int, advance: int) -> bytes:
    """Return the calldata with which the vault calls the mailbox and pays `wei`, less the advance."""
    return RELEASE_SELECTOR + advance.to_bytes(32) + wei.to_bytes(32) + mailbox_data


def run_simulated_code(evm: EvmRollup, leg: Transaction) -> CodeResult:
    """Return the result of any program of a simulation. A call to the vault must have enough gas."""
    if leg.to != VAULT_ADDRESS:
        return run_program(evm, leg)
    payment = int.from_bytes(leg.data[36:_HEADER_BYTES]) - int.from_bytes(leg.data[4:36])
    if payment < 0:
        return CodeResult("REVERT", _REVERT_GAS)
    mailbox_data = leg.data[_HEADER_BYTES:]
    logged = run_program(evm, replace(leg, to=MAILBOX_ADDRESS, data=mailbox_data))
    words = (len(mailbox_data) + 31) // 32
    gas = _FIXED_GAS + 6 * words + words**2 // 512 + logged.gas + (_PAYMENT_GAS if payment else 0)
    writes: dict[str, int | bytes] = {}
    if payment <= evm.get_account(VAULT_ADDRESS).balance:
        for address, change in ((VAULT_ADDRESS, -payment), (leg.sender, payment)):
            account = evm.get_account(address)
            writes[f"a/{address.hex()}"] = Account(
                account.nonce, account.balance + change, account.code_hash
            ).to_bytes()
    return CodeResult("", gas, logs=logged.logs, writes={evm.chain_id: writes})
