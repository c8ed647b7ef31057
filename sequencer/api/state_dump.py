"""Read and write Ethereum accounts in the formats of geth and anvil.

A file is a geth genesis, its `alloc` object alone, the output of `anvil --dump-state`, or the result of
`anvil_dumpState`, which is the same JSON compressed with gzip and written in hex. Only the accounts are used.
"""

from __future__ import annotations

import gzip
import re
import zlib
from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import (
    EvmAccount,
    State,
    read_account,
    read_code,
)
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES, MAX_NONCE
from sequencer.protocol.state.state_tree import StateTree

MAX_JSON_BYTES = 256 << 20
"""A dump also holds blocks and traces, so it may be much larger than a genesis."""
_HEX = re.compile(r"(?:0x)?([0-9a-fA-F]*)")


class _Fields(msgspec.Struct):
    balance: int | str | msgspec.UnsetType = msgspec.UNSET
    nonce: int | str = 0
    code: str | None = None
    storage: dict[str, str] | None = None


class DumpedAccount(NamedTuple):
    """An account with its code and storage."""

    account: EvmAccount
    code: bytes
    storage: Mapping[int, int]
    has_balance: bool = True
    """Whether the file states the balance. If not, that of `account` is zero."""
    has_code: bool = True
    """Whether the file states the code, which may be empty."""

    def merge(self, old: EvmAccount) -> EvmAccount:
        """Return an existing account with the fields that the file states. As on anvil, no nonce decreases."""
        return EvmAccount(
            nonce=max(self.account.nonce, old.nonce),
            balance=self.account.balance if self.has_balance else old.balance,
            code_hash=self.account.code_hash if self.has_code else old.code_hash,
        )


def _split_document(data: bytes) -> tuple[dict[str, msgspec.Raw], list[str]]:
    """Return a file's undecoded accounts, and the names of its other fields that are not null."""
    try:
        document = msgspec.json.decode(_decompress(data), type=dict[str, msgspec.Raw])
        nested = document.pop("alloc" if "alloc" in document else "accounts", None)
        if nested is None:
            return document, []
        other_fields = [name for name, value in document.items() if value != msgspec.Raw(b"null")]
        return msgspec.json.decode(nested, type=dict[str, msgspec.Raw]), other_fields
    except (msgspec.DecodeError, ValueError, RecursionError, zlib.error) as error:
        raise LocalError(f"expected a geth genesis, its alloc, or a state dump of anvil: {error}") from None


def list_ignored_fields(data: bytes) -> list[str]:
    """Return the names of the fields that a file has besides its accounts, or raise `LocalError`."""
    return _split_document(data)[1]


def parse_accounts(data: bytes) -> dict[bytes, DumpedAccount]:
    """Return a file's accounts by address. Raise `LocalError` with the field that is invalid."""
    document, _ = _split_document(data)
    accounts = {}
    for name, fields in document.items():
        try:
            address = _parse_bytes("address", name)
            if len(address) != ADDRESS_BYTES:
                raise ValueError("address: expected 20 bytes in hex")
            accounts[address] = _parse_account(msgspec.json.decode(fields, type=_Fields))
        except (msgspec.DecodeError, ValueError) as error:
            raise LocalError(f"account {name[:50]!r}: {error}") from None
    return accounts


def dump_accounts(tree: StateTree, state: State | None = None) -> bytes:
    """Return all accounts of an EVM rollup as the gzipped JSON that `anvil_loadState` takes.

    The `tree` of a forked rollup has only the changes, and its `state` completes the changed accounts.
    """
    state = tree if state is None else state
    storage: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for key, value in sorted(tree.get_entries()):
        match key.split("/"):
            case ["a", address]:
                storage[address] = {}
            case ["s", address, slot] if isinstance(value, bytes):
                storage[address][f"0x{slot}"] = f"0x{int.from_bytes(value):064x}"
    accounts = {}
    for address, slots in storage.items():
        nonce, balance, code_hash = read_account(state, bytes.fromhex(address))
        accounts[f"0x{address}"] = _Fields(hex(balance), nonce, f"0x{read_code(state, code_hash).hex()}", slots)
    document = {"block": None, "best_block_number": None, "accounts": accounts}
    return gzip.compress(msgspec.json.encode(document), mtime=0)


def _decompress(data: bytes) -> bytes:
    text = data.strip().strip(b'"')
    if not text.startswith(b"0x"):
        return data
    decompressor = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)
    result = decompressor.decompress(bytes.fromhex(text[2:].decode()), MAX_JSON_BYTES)
    if not decompressor.eof:
        raise ValueError(f"the dump is incomplete or exceeds {MAX_JSON_BYTES} bytes")
    return result


def _parse_account(fields: _Fields) -> DumpedAccount:
    code = _parse_bytes("code", fields.code or "")
    nonce = _parse_quantity("nonce", fields.nonce)
    balance = 0 if fields.balance is msgspec.UNSET else _parse_quantity("balance", fields.balance)
    if nonce > MAX_NONCE + 1:
        raise ValueError(f"nonce: expected at most {MAX_NONCE + 1}")
    account = EvmAccount(nonce, balance, keccak(code))
    slots = (fields.storage or {}).items()
    storage = {_parse_word("storage", slot): _parse_word(f"storage.{slot}", value) for slot, value in slots}
    return DumpedAccount(
        account, code, storage, has_balance=fields.balance is not msgspec.UNSET, has_code=fields.code is not None
    )


def _parse_quantity(field: str, value: int | str) -> int:
    text = str(value)
    if text.startswith("0x"):
        return _parse_word(field, text)
    if not re.fullmatch(r"[0-9]{1,78}", text):
        raise ValueError(f"{field}: expected an unsigned integer, in decimal or as 0x...")
    return int(text)


def _parse_word(field: str, text: str) -> int:
    match = _HEX.fullmatch(text)
    if match is None or len(match[1]) > 64:
        raise ValueError(f"{field}: expected at most 32 bytes in hex")
    return int(match[1] or "0", 16)


def _parse_bytes(field: str, text: str) -> bytes:
    match = _HEX.fullmatch(text)
    if match is None or len(match[1]) % 2:
        raise ValueError(f"{field}: expected an even number of hex digits")
    return bytes.fromhex(match[1])
