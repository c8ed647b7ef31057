"""Run one Ethereum transaction, given the result of its code (A32, A45)."""

from __future__ import annotations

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
from sequencer_spec.execution.vm import State, write_all

PRECOMPILES = (*range(0x01, 0x12), 0x100)
EXISTING_AUTHORITY_REFUND = 12_500


@dataclass(frozen=True)
class CodeResult:
    """What the EVM does between a transaction's authorizations and the payment of its value and its gas."""

    failure: str = ""
    """REVERT, HALT, or empty for a success. A failure has no refund, logs or writes."""
    gas: int = 0
    """The gas that the code spends on all chains, without the intrinsic gas and before refunds."""
    refund: int = 0
    logs: Mapping[int, tuple[Log, ...]] = field(default_factory=dict)
    """By chain id."""
    writes: Mapping[int, State] = field(default_factory=dict)
    """By chain id, with the keys of A33. Empty bytes delete a key."""
    reads: tuple[str, ...] = ()
    """The keys other than the recipient's code that it reads, which matter only to a witness (W9)."""


RunCode: TypeAlias = Callable[[EvmRollup, Transaction], CodeResult]
"""Gives the result of a transaction's code, and changes nothing."""


def refuse_code(evm: EvmRollup, leg: Transaction) -> CodeResult:
    """Serve as the `RunCode` of a network on which no transaction runs code."""
    raise NotImplementedError(f"the result of the code of the transaction 0x{leg.hash.hex()} is not given")


class Execution(NamedTuple):
    """The result of a transaction."""

    failure: str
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
        return [*self.logs, *(log for logs in self.remote_logs.values() for log in logs)]


def run_transaction(evm: EvmRollup, leg: Transaction, run_code: RunCode) -> Execution:
    """Run a transaction whose sender can afford it, as Ethereum does."""
    increment_nonce(evm, leg.sender)
    refund = sum(apply_authorization(evm, each) for each in leg.authorizations)
    result = run_code(evm, leg) if runs_code(evm, leg) else CodeResult()
    for chain_id, writes in result.writes.items():
        write_all((evm if chain_id == evm.chain_id else evm.call_group[chain_id]).state, writes)
    spent = leg.intrinsic_gas + result.gas
    used = max(spent - min(refund + result.refund, spent // 5), leg.floor_gas)
    pay_for_gas(evm, leg, used)
    if not result.failure:
        add_balance(evm, leg.sender, -leg.value)
        add_balance(evm, leg.to or compute_contract_address(leg), leg.value)
    others = sorted({*result.writes, *result.logs} - {evm.chain_id})
    remote_logs = {chain_id: result.logs.get(chain_id, ()) for chain_id in others}
    return Execution(result.failure, max(spent, leg.floor_gas), used, result.logs.get(evm.chain_id, ()), remote_logs)


def runs_code(evm: EvmRollup, leg: Transaction) -> bool:
    """Return whether the transaction creates a contract, or calls a precompile or an account with code."""
    return not leg.to or int.from_bytes(leg.to) in PRECOMPILES or evm.get_account(leg.to).code_hash != EMPTY_CODE_HASH


def compute_contract_address(leg: Transaction) -> bytes:
    """Return the address of the contract that a transaction without a recipient creates."""
    return keccak(rlp.encode([leg.sender, leg.nonce]))[12:]


def can_send(evm: EvmRollup, address: bytes) -> bool:
    """Return whether an account has no code (EIP-3607), or only a delegation (EIP-7702)."""
    code_hash = evm.get_account(address).code_hash
    return code_hash == EMPTY_CODE_HASH or is_delegation(evm.read(f"c/{code_hash.hex()}/0"))


def apply_authorization(evm: EvmRollup, authorization: Authorization) -> int:
    """Apply an authorization unless it is invalid, and return the gas that it refunds (EIP-7702)."""
    authority = authorization.authority
    if authority is None or authorization.chain_id not in (0, evm.chain_id) or not can_send(evm, authority):
        return 0
    account = evm.get_account(authority)
    if authorization.nonce != account.nonce or account.nonce == U64_MAX:
        return 0
    code = DELEGATION_PREFIX + authorization.address if any(authorization.address) else b""
    if code:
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
