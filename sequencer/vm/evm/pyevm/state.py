"""py-evm's view of the state during one transaction."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from eth.vm.execution_context import ExecutionContext
from eth.vm.forks.cancun.state import CancunState

from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.rlp import encode_integer
from sequencer.protocol.state.journal import Journal
from sequencer.vm.evm.execution import Environment, TransientStorage


class Scratch:
    """The warm addresses, warm slots and transient storage, which a failed call reverts together with the state.

    Keys are bytes, whose hashes Python randomizes. A contract could choose integer slots whose hashes all collide.
    """

    def __init__(self) -> None:
        self.values: dict[bytes, Any] = {}
        self.undo: list[tuple[bytes, Any]] = []

    def set(self, key: bytes, value: object) -> None:
        if (previous := self.values.get(key)) != value:
            self.undo.append((key, previous))
            self.values[key] = value

    def revert(self, checkpoint: int) -> None:
        while len(self.undo) > checkpoint:
            key, self.values[key] = self.undo.pop()


class Accounts:
    """The part of py-evm's account database that its interpreter uses."""

    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        self.scratch = Scratch()
        self._original: dict[bytes, dict[bytes, int]] = {}
        """The values of written slots at the start of the transaction, on which the price of SSTORE depends."""
        self._codes = {layout.EMPTY_CODE_HASH: b""}

    def _read(self, address: bytes) -> layout.Account:
        return layout.read_account(self.journal, address)

    def _write(self, address: bytes, account: layout.Account) -> None:
        self.journal.set(layout.make_account_key(address), account.to_bytes())

    def get_nonce(self, address: bytes) -> int:
        return self._read(address).nonce

    def set_nonce(self, address: bytes, nonce: int) -> None:
        self._write(address, self._read(address)._replace(nonce=nonce))

    def increment_nonce(self, address: bytes) -> None:
        self.set_nonce(address, self.get_nonce(address) + 1)

    def get_balance(self, address: bytes) -> int:
        return self._read(address).balance

    def set_balance(self, address: bytes, balance: int) -> None:
        self._write(address, self._read(address)._replace(balance=balance))

    def get_code_hash(self, address: bytes) -> bytes:
        return self._read(address).code_hash

    def get_code(self, address: bytes) -> bytes:
        code_hash = self.get_code_hash(address)
        if code_hash not in self._codes:
            self._codes[code_hash] = layout.read_code(self.journal, code_hash)
        return self._codes[code_hash]

    def set_code(self, address: bytes, code: bytes) -> None:
        code_hash = keccak(bytes(code))
        self._write(address, self._read(address)._replace(code_hash=code_hash))
        for key, chunk in layout.list_code_entries(code_hash, bytes(code)):
            self.journal.set(key, chunk)

    def get_storage(self, address: bytes, slot: int, from_journal: bool = True) -> int:
        if not from_journal and (key := slot.to_bytes(32)) in self._original.get(address, ()):
            return self._original[address][key]
        return layout.read_storage(self.journal, address, slot)

    def set_storage(self, address: bytes, slot: int, value: int) -> None:
        if (previous := self.get_storage(address, slot)) != value:
            self._original.setdefault(address, {}).setdefault(slot.to_bytes(32), previous)
            self.journal.set(layout.make_storage_key(address, slot), encode_integer(value))

    def delete_storage(self, address: bytes) -> None:
        """Do nothing. CREATE2 calls this for an address without code or nonce, which has no storage."""

    def delete_account(self, address: bytes) -> None:
        """Delete a contract. This transaction created it (EIP-6780), so it has only the slots written since."""
        for slot in self._original.pop(address, ()):
            self.journal.set(layout.make_storage_key(address, int.from_bytes(slot)), None)
        self._write(address, layout.EMPTY_ACCOUNT)

    def account_exists(self, address: bytes) -> bool:
        return self._read(address) != layout.EMPTY_ACCOUNT

    def account_is_empty(self, address: bytes) -> bool:
        return not self.account_exists(address)

    def account_has_code_or_nonce(self, address: bytes) -> bool:
        return self._read(address)._replace(balance=0) != layout.EMPTY_ACCOUNT

    def touch_account(self, address: bytes) -> None:
        """Do nothing, because empty accounts are never stored."""

    def is_address_warm(self, address: bytes) -> bool:
        return bool(self.scratch.values.get(address))

    def mark_address_warm(self, address: bytes) -> None:
        self.scratch.set(address, True)

    def is_storage_warm(self, address: bytes, slot: int) -> bool:
        return bool(self.scratch.values.get(address + slot.to_bytes(32)))

    def mark_storage_warm(self, address: bytes, slot: int) -> None:
        self.scratch.set(address + slot.to_bytes(32), True)


class TransactionState(CancunState):
    """The state of one transaction."""

    def __init__(
        self, journal: Journal, environment: Environment, transient: TransientStorage, pause: Callable[[], object]
    ) -> None:
        self.accounts = Accounts(journal)
        self._account_db = self.accounts
        self._initial_transient = transient
        self.environment = environment
        self.pause = pause
        self.next_pause = 0
        """The transaction pauses once all its frames together have at most this much gas left."""
        self.logs: list[Log] = []
        self.destroyed: list[bytes] = []
        """The contracts to delete at the end of the transaction."""
        self.instructions: dict[bytes, bytes] = {}
        """The jump analysis of each code that has jumped."""
        self.execution_context = ExecutionContext(
            coinbase=environment.coinbase,
            timestamp=environment.timestamp,
            block_number=environment.number,
            difficulty=0,
            mix_hash=environment.prev_randao,
            gas_limit=environment.gas_limit,
            prev_hashes=(),
            chain_id=environment.chain_id,
            base_fee_per_gas=environment.base_fee,
            excess_blob_gas=environment.excess_blob_gas,
        )

    def snapshot(self) -> tuple[int, ...]:
        return self.accounts.journal.checkpoint(), len(self.accounts.scratch.undo), len(self.logs), len(self.destroyed)

    def revert(self, snapshot: tuple[int, ...]) -> None:
        writes, scratch, logs, destroyed = snapshot
        self.accounts.journal.revert(writes)
        self.accounts.scratch.revert(scratch)
        del self.logs[logs:], self.destroyed[destroyed:]

    def commit(self, snapshot: tuple[int, ...]) -> None:
        """Do nothing, because a bundle that aborts later must still be able to revert these writes."""

    def get_transient_storage(self, address: bytes, slot: int) -> bytes:
        value: bytes | None = self.accounts.scratch.values.get(b"t" + address + slot.to_bytes(32))
        return self._initial_transient.get((address, slot), b"") if value is None else value

    def set_transient_storage(self, address: bytes, slot: int, value: bytes) -> None:
        self.accounts.scratch.set(b"t" + address + slot.to_bytes(32), value)

    def get_ancestor_hash(self, block_number: int) -> bytes:
        is_recent = 0 < self.environment.number - block_number <= layout.BLOCK_HASHES
        return layout.read_bytes(self.accounts.journal, layout.make_block_hash_key(block_number)) if is_recent else b""
