"""`--genesis-state` for an EVM rollup, and the contracts of a new genesis."""

import gzip
import json
from pathlib import Path

import pytest

from sequencer.api.contracts import MULTICALL_ADDRESS, load_contract
from sequencer.node.genesis.overrides import describe_ignored_fields
from sequencer.node.genesis.rollups import parse_rollups
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.state import read_account, read_code, read_storage
from sequencer.protocol.primitives import StateValue
from sequencer.testing.devnet.network import DevnetConfig, generate_network

ADDRESS = bytes([0xAB]) * 20
CODE = b"\x5b" * 1_500
GETH = {"balance": "1000", "nonce": "0x2", "code": "0x" + CODE.hex(), "storage": {"0x01": "0x0700", "0x02": "0x00"}}
DUMP = {"block": {}, "accounts": {"0x" + ADDRESS.hex(): {**GETH, "balance": "0x3e8", "nonce": 2}}, "blocks": []}


def make_state(directory: Path, *documents: object) -> dict[str, StateValue]:
    for index, document in enumerate(documents):
        (directory / f"{index}.json").write_text(json.dumps(document))
    files = tuple(f"a={directory}/{index}.json" for index in range(len(documents)))
    config = DevnetConfig(1, "a:evm", 1, state_files=files, profile="public")
    return dict(generate_network(config).genesis.rollups[0].state)


@pytest.mark.parametrize(
    "document",
    [
        {ADDRESS.hex().upper(): GETH},
        {"config": {"chainId": 1}, "alloc": {ADDRESS.hex(): GETH}},
        DUMP,
        "0x" + gzip.compress(json.dumps(DUMP).encode(), mtime=0).hex(),
    ],
    ids=["alloc", "genesis", "dump", "compressed"],
)
def test_each_format_gives_the_same_account(tmp_path: Path, document: object) -> None:
    state = make_state(tmp_path, document)
    nonce, balance, code_hash = read_account(state, ADDRESS)
    assert (nonce, balance, read_code(state, code_hash), read_storage(state, ADDRESS, 1)) == (2, 1_000, CODE, 0x700)
    assert sum(key.startswith("s/") for key in state) == 1


def test_later_file_replaces_the_whole_account(tmp_path: Path) -> None:
    state = make_state(tmp_path, DUMP, {ADDRESS.hex(): {"balance": 5}})
    assert (read_account(state, ADDRESS)[:2], read_storage(state, ADDRESS, 1)) == ((0, 5), 0)


@pytest.mark.parametrize(
    ("document", "field"),
    [
        ([], "geth genesis"),
        ("0x1f8b", "incomplete"),
        ({"0x12": {}}, "address"),
        ({ADDRESS.hex(): {"balance": -1}}, "balance"),
        ({ADDRESS.hex(): {"balance": "0x" + "f" * 64}}, "balances"),
        ({ADDRESS.hex(): {"nonce": 2**64 - 1}}, "nonce"),
        ({ADDRESS.hex(): {"code": "0x1"}}, "code"),
        ({ADDRESS.hex(): {"code": "0xef0100"}}, "code"),
        ({ADDRESS.hex(): {"storage": {"0x1": "0x1"}}}, "storage"),
        ({ADDRESS.hex(): {"nonce": 1, "storage": {"0x1": "1" * 65}}}, "storage.0x1"),
        ({"b0d2".zfill(40): {"code": "0x00"}}, "system contract"),
    ],
)
def test_invalid_file_is_refused_with_its_field(tmp_path: Path, document: object, field: str) -> None:
    with pytest.raises(LocalError, match=field):
        make_state(tmp_path, document)


@pytest.mark.parametrize("is_development", [False, True])
def test_rollups_of_the_genesis_and_registered_ones_have_multicall(is_development: bool) -> None:
    genesis = generate_network(
        DevnetConfig(1, "a:evm", 1, profile="development" if is_development else "public")
    ).genesis
    for state in (dict(genesis.rollups[0].state), dict(genesis.ethereum_state)):
        code = read_code(state, read_account(state, MULTICALL_ADDRESS).code_hash)
        assert code == load_contract("Multicall").deployed_bytecode


def test_state_with_too_many_entries_is_refused_with_the_option_and_the_limit(tmp_path: Path) -> None:
    storage = {hex(slot): "0x1" for slot in range(120_000)}
    with pytest.raises(LocalError, match=r"--genesis-state.*120,000"):
        make_state(tmp_path, {ADDRESS.hex(): {"nonce": 1, "storage": storage}})


def test_state_that_makes_the_genesis_unreadable_is_refused(tmp_path: Path) -> None:
    accounts = {f"77{number:038x}": {"code": f"{number:048000x}"} for number in range(1_100)}
    with pytest.raises(LocalError, match=r"--genesis-state.*25,165,824"):
        make_state(tmp_path, accounts)


def test_warning_names_the_fields_that_a_file_has_besides_its_accounts(tmp_path: Path) -> None:
    (tmp_path / "alloc").write_text(json.dumps({ADDRESS.hex(): GETH}))
    (tmp_path / "genesis").write_text(json.dumps({"config": {}, "mixHash": None, "alloc": {}, "number": "0x7"}))
    entries = [f"a={tmp_path / name}" for name in ("alloc", "genesis")]
    (warning,) = describe_ignored_fields(entries, parse_rollups("a:evm"))
    assert "config, number;" in warning
