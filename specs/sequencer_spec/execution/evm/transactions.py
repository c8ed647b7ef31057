"""Run one Ethereum transaction, given the result of its code (A32, A45)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

import rlp
from eth_hash.auto import keccak

from sequencer_spec.encoding import U64_MAX
from sequencer_spec.ethereum import DELEGATION_PREFIX, Authorization, Transaction, is_delegation
from sequencer_spec.evm_mailbox import Log
from sequencer_spec.execution.evm.rollup import (
    EMPTY_CODE_HASH,
    Account,
    EvmRollup,
    add_balance,
    increment_nonce,
    set_account,
)
from sequencer_spec.execution.layout import ETHEREUM_ADDRESS_BYTES
from sequencer_spec.execution.vm import Writes, write_all
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason

PRECOMPILES = (*range(0x01, 0x12), 0x100)
EXISTING_AUTHORITY_REFUND = 12_500
"""The gas that an authorization refunds if its signer's account exists (EIP-7702)."""
MAX_REFUND_DIVISOR = 5


@dataclass(frozen=True)
class CodeResult:
    """What the EVM does between a transaction's authorizations and the payment of its value and its gas (A32)."""

    failure: FailureReason = NO_FAILURE
    """REVERT, HALT, or empty for a success. A failure has no refund, logs or writes."""
    gas: int = 0
    """The gas that the code spends on all chains, without the intrinsic gas and before refunds."""
    refund: int = 0
    logs: Mapping[int, tuple[Log, ...]] = field(default_factory=dict)
    """By chain id."""
    writes: Mapping[int, Writes] = field(default_factory=dict)
    """By chain id, with the keys of A33. Empty bytes delete a key."""
    reads: tuple[str, ...] = ()
    """The keys other than the recipient's code that it reads, which matter only to a witness (W9c)."""


RunCode: TypeAlias = Callable[[EvmRollup, Transaction], CodeResult]
"""Gives the result of a transaction's code, and changes nothing."""


def refuse_code(evm: EvmRollup, leg: Transaction) -> CodeResult:
    """Refuse to run the code of a transaction, in an environment that does not give its result (A32)."""
    raise NotImplementedError(f"the result of the code of the transaction 0x{leg.hash.hex()} is not given")


class Execution(NamedTuple):
    """The result of an Ethereum transaction, from which its receipt and its payment follow (A32)."""

    failure: FailureReason
    gas_spent: int
    """The gas before refunds, but at least the minimum gas."""
    gas_used: int
    """The gas that the sender has paid for."""
    logs: tuple[Log, ...]
    remote_logs: dict[int, tuple[Log, ...]]
    """The logs on each other chain on which it has left a write or a log, by ascending chain id (A46)."""

    @property
    def all_logs(self) -> list[Log]:
        """The logs in the order in which the mailbox's are processed (A35)."""
        logs = list(self.logs)
        for chain_logs in self.remote_logs.values():
            logs.extend(chain_logs)
        return logs


def run_transaction(evm: EvmRollup, leg: Transaction, run_code: RunCode) -> Execution:
    """Run a transaction whose sender can afford it as Ethereum does, on its chain and those it calls (A32, A45)."""
    increment_nonce(evm, leg.sender)
    refund = 0
    for authorization in leg.authorizations:
        refund += apply_authorization(evm, authorization)

    result = run_code(evm, leg) if runs_code(evm, leg) else CodeResult()
    for chain_id, writes in result.writes.items():
        chain = evm if chain_id == evm.chain_id else evm.call_group[chain_id]
        write_all(chain.state, writes)

    gas_spent = leg.intrinsic_gas + result.gas
    refund = min(refund + result.refund, gas_spent // MAX_REFUND_DIVISOR)
    gas_used = max(gas_spent - refund, leg.floor_gas)
    pay_for_gas(evm, leg, gas_used)

    if not result.failure:
        recipient = leg.to or compute_contract_address(leg)
        add_balance(evm, leg.sender, -leg.value)
        add_balance(evm, recipient, leg.value)

    other_chains = sorted({*result.writes, *result.logs} - {evm.chain_id})
    return Execution(
        failure=result.failure,
        gas_spent=max(gas_spent, leg.floor_gas),
        gas_used=gas_used,
        logs=result.logs.get(evm.chain_id, ()),
        remote_logs={chain_id: result.logs.get(chain_id, ()) for chain_id in other_chains},
    )


def runs_code(evm: EvmRollup, leg: Transaction) -> bool:
    """Return whether the transaction creates a contract, or calls a precompile or an account with code (A32)."""
    return not leg.to or int.from_bytes(leg.to) in PRECOMPILES or evm.get_account(leg.to).code_hash != EMPTY_CODE_HASH


def compute_contract_address(leg: Transaction) -> bytes:
    """Return the address of the contract that a transaction without a recipient creates, as in Ethereum (A32)."""
    return keccak(rlp.encode([leg.sender, leg.nonce]))[-ETHEREUM_ADDRESS_BYTES:]


def can_send(evm: EvmRollup, address: bytes) -> bool:
    """Return whether an account may send, because it has no code (EIP-3607) or only a delegation (EIP-7702) (A31)."""
    code_hash = evm.get_account(address).code_hash
    return code_hash == EMPTY_CODE_HASH or is_delegation(evm.read(f"c/{code_hash.hex()}/0"))


def apply_authorization(evm: EvmRollup, authorization: Authorization) -> int:
    """Apply an authorization unless it is invalid, and return the gas that it refunds (A32, EIP-7702)."""
    authority = authorization.authority
    if authority is None or authorization.chain_id not in (0, evm.chain_id) or not can_send(evm, authority):
        return 0

    account = evm.get_account(authority)
    if authorization.nonce != account.nonce or account.nonce == U64_MAX:
        return 0

    code = b""  # The zero address removes a delegation.
    if any(authorization.address):
        code = DELEGATION_PREFIX + authorization.address
        evm.state[f"c/{keccak(code).hex()}/0"] = code

    set_account(evm, authority, Account(account.nonce + 1, account.balance, keccak(code)))
    return 0 if account == Account() else EXISTING_AUTHORITY_REFUND


def pay_for_gas(evm: EvmRollup, leg: Transaction, gas: int) -> None:
    """Burn the base fee and pay the priority fee (A32). A forced transaction may offer less than both (B8)."""
    burned = min(evm.base_fee, leg.max_fee)
    priority_fee = min(leg.priority_fee, leg.max_fee - burned)
    add_balance(evm, leg.sender, -gas * (burned + priority_fee))
    add_balance(evm, evm.settings.coinbase, gas * priority_fee)


def charge_aborted_leg(evm: EvmRollup, leg: Transaction, gas: int) -> None:
    """Consume the nonce of a leg whose writes were reverted, and make it pay (A32)."""
    increment_nonce(evm, leg.sender)
    pay_for_gas(evm, leg, gas)
