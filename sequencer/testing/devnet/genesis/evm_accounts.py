"""Read Ethereum accounts for `--genesis-state`, from the files of geth and anvil.

A file is a geth genesis, its `alloc` object alone, the output of `anvil --dump-state`, or the result of
`anvil_dumpState`, which is the same JSON compressed with gzip and written in hex. Only the accounts are used.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec

from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.authorization import DELEGATION_BYTES, DELEGATION_PREFIX
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import (
    Account,
    list_code_entries,
    make_account_key,
    make_storage_key,
    read_account,
)
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES, MAX_NONCE
from sequencer.protocol.primitives import StateValue
from sequencer.testing.devnet.genesis.evm_genesis import SYSTEM_CONTRACTS

MAX_JSON_BYTES = 256 << 20
"""A dump also holds blocks and traces, so it may be much larger than a genesis."""
MAX_TOTAL_BALANCE = 2**255
"""No transfer can overflow a balance, even after `--alloc` and deposits."""
_HEX = re.compile(r"(?:0x)?([0-9a-fA-F]*)")


class _Fields(msgspec.Struct):
    balance: int | str = 0
    nonce: int | str = 0
    code: str | None = None
    storage: dict[str, str] | None = None


class GenesisAccount(NamedTuple):
    """An account with its code and storage."""

    account: Account
    code: bytes
    storage: Mapping[int, int]


def parse_accounts(data: bytes) -> dict[bytes, GenesisAccount]:
    """Return a file's accounts by address. Raise `LocalError` with the field that is invalid."""
    try:
        document = msgspec.json.decode(_decompress(data), type=dict[str, msgspec.Raw])
        if (nested := document.get("alloc", document.get("accounts"))) is not None:
            document = msgspec.json.decode(nested, type=dict[str, msgspec.Raw])
    except (msgspec.DecodeError, ValueError, RecursionError, zlib.error) as error:
        raise LocalError(f"expected a geth genesis, its alloc, or a state dump of anvil: {error}") from None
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


def add_accounts(state: Mapping[str, StateValue], accounts: Mapping[bytes, GenesisAccount]) -> dict[str, StateValue]:
    """Return a state without storage, such as a new one, with these accounts in place of any at their addresses.

    Raises:
        LocalError: An account would change the code of a system contract, or the balances are too large.
    """
    for address in SYSTEM_CONTRACTS:
        if address in accounts and accounts[address].account.code_hash != read_account(state, address).code_hash:
            raise LocalError(f"--genesis-state: 0x{address.hex()} is a system contract; remove that account")
    if sum(each.account.balance for each in accounts.values()) > MAX_TOTAL_BALANCE:
        raise LocalError("--genesis-state: the balances sum to more than 2^255 wei; lower the largest")
    return {**state, **{key: value for entry in accounts.items() for key, value in _list_entries(*entry)}}


def _list_entries(address: bytes, source: GenesisAccount) -> Iterator[tuple[str, bytes]]:
    yield make_account_key(address), source.account.to_bytes()
    yield from list_code_entries(source.account.code_hash, source.code)
    for slot, value in source.storage.items():
        yield make_storage_key(address, slot), value.to_bytes(32).lstrip(b"\0")


def _decompress(data: bytes) -> bytes:
    text = data.strip().strip(b'"')
    if not text.startswith(b"0x"):
        return data
    decompressor = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)
    result = decompressor.decompress(bytes.fromhex(text[2:].decode()), MAX_JSON_BYTES)
    if not decompressor.eof:
        raise ValueError(f"the dump is incomplete or exceeds {MAX_JSON_BYTES} bytes")
    return result


def _parse_account(fields: _Fields) -> GenesisAccount:
    code = _parse_bytes("code", fields.code or "")
    if code.startswith(b"\xef") and not (code.startswith(DELEGATION_PREFIX) and len(code) == DELEGATION_BYTES):
        raise ValueError("code: only an EIP-7702 delegation may start with 0xef")
    nonce, balance = _parse_quantity("nonce", fields.nonce), _parse_quantity("balance", fields.balance)
    if nonce > MAX_NONCE:
        raise ValueError(f"nonce: expected at most {MAX_NONCE}")
    account = Account(nonce, balance, keccak(code))
    slots = (fields.storage or {}).items()
    storage = {_parse_word("storage", slot): _parse_word(f"storage.{slot}", value) for slot, value in slots}
    if any(storage.values()) and not account.to_bytes():
        raise ValueError("storage: an empty account cannot have any; give it code, a nonce or a balance")
    return GenesisAccount(account, code, storage)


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
