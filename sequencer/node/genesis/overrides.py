"""Apply the options that override parts of a new genesis.

`--param NAME=VALUE` sets a protocol parameter. `--genesis-state ROLLUP=FILE` adds entries to the initial state of a
rollup. The file is a JSON object, in which each value is an unsigned integer or a string of 0x-prefixed hex digits.
An EVM rollup takes the formats of `sequencer.api.state_dump` instead.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from difflib import get_close_matches
from pathlib import Path

import msgspec

from sequencer.api.state_dump import MAX_JSON_BYTES, DumpedAccount, list_ignored_fields
from sequencer.node.genesis.evm_accounts import add_accounts, parse_genesis_accounts
from sequencer.node.genesis.rollups import RollupConfig
from sequencer.protocol.chain.genesis import MAX_GENESIS_BYTES, MAX_GENESIS_ENTRIES, Genesis
from sequencer.protocol.codec import U64_MAX, encode
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.bundle import is_valid_key
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import MAX_VALUE_BYTES, StateValue

MAX_FILE_BYTES = 2 * MAX_GENESIS_BYTES
_HEX = re.compile(rf"0x(?:[0-9a-fA-F]{{2}}){{0,{MAX_VALUE_BYTES}}}")


def override_parameters(parameters: Parameters, entries: Sequence[str]) -> Parameters:
    """Apply `NAME=VALUE` entries. Raise `LocalError` for an unknown name or a value outside its range."""
    fields = {field.name: field.type for field in msgspec.structs.fields(Parameters)}
    changes = {}
    for entry in entries:
        name, _, value = entry.partition("=")
        if name not in fields:
            close = get_close_matches(name, fields, 1)
            remedy = f"did you mean {close[0]}?" if close else f"choose from {', '.join(fields)}"
            raise LocalError(f"--param {entry}: unknown parameter; {remedy}")
        try:
            changes[name] = msgspec.convert(value, fields[name], strict=False)
        except msgspec.ValidationError as error:
            raise LocalError(f"--param {entry}: {error}") from None
    changed = msgspec.structs.replace(parameters, **changes)
    changed.verify("--param")
    return changed


def group_state_files(entries: Sequence[str], rollups: Collection[str]) -> dict[str, list[Path]]:
    """Return the files of each of the named rollups, or raise `LocalError`."""
    paths: dict[str, list[Path]] = {rollup: [] for rollup in rollups}
    for entry in entries:
        rollup, _, path = entry.partition("=")
        if rollup not in paths or not path:
            raise LocalError(f"--genesis-state {entry}: expected ROLLUP=FILE with one of {', '.join(rollups)}")
        paths[rollup].append(Path(path))
    return paths


def override_state(state: Mapping[str, StateValue], paths: Sequence[Path], is_ethereum: bool) -> dict[str, StateValue]:
    """Apply files to a rollup's initial state, or raise `LocalError`. Later files take precedence."""
    if is_ethereum:
        return add_accounts(state, {key: value for path in paths for key, value in read_accounts(path).items()})
    return {**state, **{key: value for path in paths for key, value in _read_entries(path).items()}}


def check_state_sizes(genesis: Genesis) -> None:
    """Raise `LocalError` if the initial states are so large that no node could read the genesis."""
    remedy = "remove some of the state, and create it with transactions later"
    for rollup in genesis.rollups:
        if len(rollup.state) > MAX_GENESIS_ENTRIES:
            problem = f"{rollup.name} has {len(rollup.state):,} entries, but the limit is {MAX_GENESIS_ENTRIES:,}"
            if rollup.is_ethereum:
                problem += " (each account, storage slot and KiB of code is one)"
            raise LocalError(f"--genesis-state: {problem}; {remedy}")
    if (size := len(encode(genesis))) > MAX_GENESIS_BYTES:
        problem = f"the genesis would have {size:,} bytes, but the limit is {MAX_GENESIS_BYTES:,}"
        raise LocalError(f"--genesis-state: {problem}; {remedy}")


def describe_ignored_fields(entries: Sequence[str], rollups: Sequence[RollupConfig]) -> Iterator[str]:
    """Yield a warning for each Ethereum file of `--genesis-state` that has more than accounts."""
    files = group_state_files(entries, [rollup.name for rollup in rollups])
    paths = {path for rollup in rollups if rollup.is_ethereum for path in files[rollup.name]}
    for path in sorted(paths):
        if not path.is_file():
            continue  # A pipe can be read only once.
        try:
            fields = list_ignored_fields(_read_file(path, MAX_JSON_BYTES))
        except LocalError as error:
            raise LocalError(f"{path}: {error}") from None
        if fields:
            yield (
                f"--genesis-state takes only the accounts of {path}, and ignores {', '.join(fields)}; "
                "to keep a chain id, add :chain_id=N to --rollups"
            )


def _read_file(path: Path, max_bytes: int) -> bytes:
    with path.open("rb") as file:
        data = file.read(max_bytes + 1)
    if len(data) > max_bytes:
        raise LocalError(f"{path}: file exceeds {max_bytes} bytes")
    return data


def read_accounts(path: Path, is_forked: bool = False) -> dict[bytes, DumpedAccount]:
    """Return the Ethereum accounts in a file of `--genesis-state`, or raise `LocalError`."""
    data = _read_file(path, MAX_JSON_BYTES)
    try:
        return parse_genesis_accounts(data, is_forked)
    except LocalError as error:
        raise LocalError(f"{path}: {error}") from None


def _read_entries(path: Path) -> dict[str, StateValue]:
    data = _read_file(path, MAX_FILE_BYTES)
    try:
        values = msgspec.json.decode(data, type=dict[str, object])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise LocalError(f"{path}: expected a JSON object of keys and values: {error}") from None
    return {key: _parse_entry(path, key, value) for key, value in values.items()}


def _parse_entry(path: Path, key: str, value: object) -> StateValue:
    if not is_valid_key(key):
        raise LocalError(f"{path}: {key!r}: expected a key of 1..128 characters A-Z a-z 0-9 . _ : / -")
    if type(value) is int and 0 <= value <= U64_MAX:
        return value
    if isinstance(value, str) and _HEX.fullmatch(value):
        return bytes.fromhex(value[2:])
    raise LocalError(f"{path}: {key}: expected an integer of 0..{U64_MAX}, or at most {MAX_VALUE_BYTES} bytes as 0x...")
