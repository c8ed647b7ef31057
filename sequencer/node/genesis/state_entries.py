"""Read a file of `--genesis-state` for a rollup that does not hold Ethereum accounts.

The file is a JSON object, in which each value is an unsigned integer or a string of 0x-prefixed hex digits. Its keys
have the spelling rules of conditions. A key without the prefix of a form is a constant, and stays as it is.
"""

import re
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from sequencer.api.key_spelling import FORMS, KeySpeller
from sequencer.api.user_files import FileError, read_json
from sequencer.node.genesis.rollups import RollupConfig
from sequencer.protocol.chain.genesis import MAX_GENESIS_BYTES
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.assets import BALANCE_PREFIX, POOL_PREFIX
from sequencer.protocol.items.bundle import is_valid_key
from sequencer.protocol.primitives import MAX_VALUE_BYTES, Address, StateValue
from sequencer.vm.builtin.conditions import NONCE_PREFIX
from sequencer.vm.builtin.context import MAX_ASSET_LENGTH
from sequencer.vm.discovery import load_vm
from sequencer.vm.registry import BUILTIN_VMS

MAX_FILE_BYTES = 5 * MAX_GENESIS_BYTES
"""Room for the largest genesis with indentation, although hex and UTF-16 each double its size."""
_NUMBER_PREFIXES = (BALANCE_PREFIX, POOL_PREFIX, NONCE_PREFIX)
_ASSET = re.compile(rf"[A-Za-z0-9]{{1,{MAX_ASSET_LENGTH}}}")
_STORED_BALANCE = re.compile(rf"{BALANCE_PREFIX}{_ASSET.pattern}/[0-9a-f]{{64}}")
_HEX = re.compile(rf"0x(?:[0-9a-fA-F]{{2}}){{0,{MAX_VALUE_BYTES}}}")


def read_entries(path: Path, rollup: RollupConfig, accounts: Mapping[str, Address]) -> dict[str, StateValue]:
    """Return a file's entries under the keys that the rollup's VM uses, or raise `LocalError`.

    A key may name one of the generated `accounts`.
    """
    values = read_json(path, MAX_FILE_BYTES)
    if not isinstance(values, dict):
        raise FileError(path, "expected a JSON object of keys and values")
    spell = _choose_spelling(rollup, accounts)
    entries: dict[str, StateValue] = {}
    try:
        for typed, value in values.items():
            # A large file consists of balances in their stored spelling, which need no other check.
            key = typed if _STORED_BALANCE.fullmatch(typed) else spell(_check_key(typed))
            if key in entries:
                first = next(other for other in values if spell(other) == key)
                raise LocalError(f"{first} and {typed} are the same entry; keep only one")
            if type(value) is not int or not 0 <= value <= U64_MAX:
                value = _parse_bytes(typed, value)
                if key.startswith(_NUMBER_PREFIXES) and rollup.vm in BUILTIN_VMS:
                    raise LocalError(f"{typed}: a string means bytes, but this is a number; write it as an integer")
            entries[key] = value
    except LocalError as error:
        raise FileError(path, str(error)) from None
    return entries


def _choose_spelling(rollup: RollupConfig, accounts: Mapping[str, Address]) -> Callable[[str], str]:
    # The test for an owner would take many times as long as the rest of a large genesis.
    speller = KeySpeller(accounts.get, _check_asset, needs_owner=False)
    if rollup.vm in BUILTIN_VMS:
        return partial(_spell_form, speller)
    if load_vm(rollup.vm).describe().has_balances:
        return lambda key: speller.respell_balance(key, key)
    return lambda key: key


def _spell_form(speller: KeySpeller, key: str) -> str:
    name, slash, rest = key.partition("/")
    prefix = name + slash
    if prefix not in FORMS:
        return key
    spelt = speller.spell(prefix, rest, key)
    if spelt is None:
        raise LocalError(f"{key}: write {prefix}{FORMS[prefix]}, or give a constant another prefix")
    return spelt


def _check_asset(asset: str, field: str) -> None:
    """Check only the asset's name, because a genesis may introduce an asset."""
    if not _ASSET.fullmatch(asset):
        raise LocalError(f"{field}: an asset's name has 1 to {MAX_ASSET_LENGTH} letters and digits, unlike {asset!r}")


def _check_key(key: str) -> str:
    if not is_valid_key(key):
        raise LocalError(f"{key[:200]!r}: expected a key of 1..128 characters A-Z a-z 0-9 . _ : / -")
    return key


def _parse_bytes(key: str, value: object) -> bytes:
    if isinstance(value, str) and _HEX.fullmatch(value):
        return bytes.fromhex(value[2:])
    raise LocalError(f"{key}: expected an integer of 0..{U64_MAX}, or at most {MAX_VALUE_BYTES} bytes as 0x...")
