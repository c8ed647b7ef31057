"""An entry of `--genesis-state` has its plain effect, or is refused."""

import json
from pathlib import Path

import pytest

from sequencer.api.state_dump import parse_accounts
from sequencer.api.typed_addresses import format_address
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.primitives import StateValue
from sequencer.testing.devnet.network import DevnetConfig, generate_network

OWNER = bytes(range(0xA0, 0xC0))
ETHEREUM = bytes(range(0xA0, 0xB4))
BOB = next(account.address for account in generate_network(DevnetConfig(1, "a", 1)).accounts if account.name == "bob")


def make_state(directory: Path, vm: str, *texts: str) -> dict[str, StateValue]:
    for index, text in enumerate(texts):
        (directory / f"{index}.json").write_text(text)
    files = tuple(f"a={directory}/{index}.json" for index in range(len(texts)))
    config = DevnetConfig(1, f"a:{vm}", 1, state_files=files, profile="public")
    return dict(generate_network(config).genesis.rollups[0].state)


def mistype(address: bytes) -> str:
    return format_address(address)[:-1] + "0"


@pytest.mark.parametrize(
    ("typed", "stored"),
    [
        ("balance/gold/bob", make_balance_key("gold", BOB)),
        (f"balance/new/{format_address(OWNER)}", make_balance_key("new", OWNER)),
        (f"balance/gold/{OWNER.hex().upper()}", make_balance_key("gold", OWNER)),
        ("nonce/bob", f"nonce/{BOB.hex()}"),
        ("pool/silver-gold/gold", "pool/gold-silver/gold"),
        ("kv/balance/gold/bob", "kv/balance/gold/bob"),
        ("limits/daily", "limits/daily"),
        ("balance", "balance"),
    ],
)
def test_key_is_stored_as_the_vm_spells_it(tmp_path: Path, typed: str, stored: str) -> None:
    assert make_state(tmp_path, "amm", json.dumps({typed: 5})) == make_state(tmp_path, "amm") | {stored: 5}


def test_later_file_overrides_an_entry_under_another_spelling(tmp_path: Path) -> None:
    stored = make_balance_key("gold", BOB)
    assert make_state(tmp_path, "transfer", json.dumps({stored: 5}), '{"balance/gold/bob": 7}')[stored] == 7


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ('{"balance/gold/nobody": 5}', "nobody"),
        ('{"balance/gold": 5}', "ASSET/ACCOUNT"),
        ('{"balance/my-token/bob": 5}', "my-token"),
        (f'{{"balance/gold/{mistype(OWNER)}": 5}}', "checksum"),
        ('{"pool/gold-silver/iron": 5}', "A-B/A"),
        ('{"nonce/bob": "0x05"}', "integer"),
        ('{"kv/price": 1, "kv/price": 2}', "kv/price"),
        (f'{{"balance/gold/bob": 1, "balance/gold/{BOB.hex()}": 2}}', "balance/gold/bob and"),
    ],
)
def test_unreachable_or_hidden_entry_is_refused(tmp_path: Path, text: str, problem: str) -> None:
    with pytest.raises(LocalError, match=rf"0\.json.*{problem}"):
        make_state(tmp_path, "amm", text)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ('{"A": {"Balance": "1000"}}', "Balance"),
        ('{"A": {"balance": "1", "bytecode": "0x6001"}}', "bytecode"),
        ('{"A": {"balance": "1", "balance": "2"}}', "duplicate key 'balance'"),
        ('{"A": {"nonce": 1}, "A": {"nonce": 2}}', "duplicate key"),
        ('{"alloc": {"A": {"nonce": 1}, "0xA": {"nonce": 2}}}', "same address"),
        ('{"A": {"nonce": 1, "storage": {"0x1": "0x1", "0x01": "0x2"}}}', "storage.0x01"),
        ('{"alloc": {"A": {"nonce": 1}}, "alloc": {}}', "duplicate key 'alloc'"),
        ('{"accounts": {"A": {"nonce": 1}}, "alloc": {}}', "hide accounts"),
        ('{"alloc": {}, "A": {"nonce": 1}}', "outside"),
        ('{"A": {"nonce": 1, "codeHash": "0x12"}}', "codeHash"),
        ('{"A": {"nonce": 1, "root": "0x12"}}', "root"),
        ('{"A": {"nonce": 1, "address": "0x12"}}', "address"),
        (f'{{"{mistype(ETHEREUM)}": {{"nonce": 1}}}}', "checksum"),
    ],
)
def test_dropped_or_hidden_part_of_an_account_is_refused(tmp_path: Path, text: str, problem: str) -> None:
    with pytest.raises(LocalError, match=rf"0\.json.*{problem}"):
        make_state(tmp_path, "evm", text.replace('A"', f'{ETHEREUM.hex()}"'))


def test_fields_that_ethereum_tools_add_are_accepted(tmp_path: Path) -> None:
    derived = {"root": keccak(b"\x80").hex(), "codeHash": keccak(b"").hex(), "address": ETHEREUM.hex(), "key": "0x01"}
    account = {"balance": "1000", "comment": "a test", "privateKey": "01", "secretKey": "0x01", **derived}
    state = make_state(tmp_path, "evm", json.dumps({"root": "0x01", "accounts": {format_address(ETHEREUM): account}}))
    assert read_account(state, ETHEREUM).balance == 1_000


def test_rpc_loads_an_address_in_any_case() -> None:
    assert list(parse_accounts(json.dumps({mistype(ETHEREUM): {}}).encode())) == [ETHEREUM[:-1] + b"\xb0"]
