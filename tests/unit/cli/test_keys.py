"""The commands that manage keys, and genesis allocations for keys and addresses."""

import io
import json
from pathlib import Path

import pytest

from sequencer.api.keys import read_key
from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.kinds import MAX_EXECUTORS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.sdk import Account
from tests.support.addresses import make_address


@pytest.fixture(autouse=True)
def _keyring(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SEQUENCER_KEYRING", str(tmp_path))


@pytest.mark.parametrize("name", ["erin", "../erin", "0x12", ""])
def test_taken_or_invalid_name_changes_nothing(tmp_path: Path, name: str) -> None:
    assert main(["account", "new", "erin"]) == 0
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    assert main(["account", "new", name]) == 2
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_imported_keys_are_listed_without_their_passphrase(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    seed = bytes(range(32))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"0x{seed.hex()}\n".encode())))
    assert main(["account", "import", "plain"]) == 0
    monkeypatch.setenv("SEQUENCER_PASSPHRASE", "secret")
    assert main(["account", "import", "locked", str(tmp_path / "plain.pem")]) == 0
    monkeypatch.delenv("SEQUENCER_PASSPHRASE")
    assert "ENCRYPTED" in (tmp_path / "locked.pem").read_text()
    assert read_key(tmp_path / "locked.pem", b"secret") == seed
    assert main(["account", "list", "--json"]) == 0
    keys = json.loads(capsys.readouterr().out.splitlines()[-1])["keys"]
    address = "0x" + Account(seed).address.hex()
    assert {key["name"]: key["address"] for key in keys} == {"locked": address, "plain": address}


def init(home: Path, *allocations: str) -> int:
    return main(["init", f"--home={home}", "--validators=a=127.0.0.1:21000", *(f"--alloc={a}" for a in allocations)])


def test_alice_can_afford_the_largest_registration_on_a_network_from_init(tmp_path: Path) -> None:
    assert init(tmp_path / "net") == 0
    genesis = Genesis.from_bytes((tmp_path / "net" / "genesis.bin").read_bytes())
    alice = Account(read_key(tmp_path / "net" / "accounts" / "alice.pem")).address
    assert dict(genesis.fee_balances)[alice] > MAX_EXECUTORS * (
        genesis.parameters.registration_fee + genesis.parameters.executor_bond
    )


def test_genesis_funds_named_keys_and_addresses(tmp_path: Path) -> None:
    assert main(["account", "new", "erin"]) == 0
    erin = Account(read_key(tmp_path / "erin.pem")).address
    other = make_address(0)
    assert init(tmp_path / "net", "erin,fees=5,beta/usd=7", "erin,fees=1", f"0x{other.hex()}") == 0
    genesis = Genesis.from_bytes((tmp_path / "net" / "genesis.bin").read_bytes())
    assert {(erin, 6), (other, 10**11)} <= set(genesis.fee_balances)
    expected = {(f"balance/usd/{erin.hex()}", 7), (f"balance/gold/{other.hex()}", 10**6)}
    assert expected <= set(genesis.get_rollup_by_name("beta").state)


@pytest.mark.parametrize("suffix", ["0", ",", ",fees=-1", ",gamma/gold=1", f",fees={2**64 - 1}", f",alpha/x={2**64}"])
def test_invalid_allocation_creates_nothing(tmp_path: Path, suffix: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert init(tmp_path / "net", "0x" + "ab" * 32 + suffix) == 2
    assert "--alloc" in capsys.readouterr().err
    assert not (tmp_path / "net").exists()


def test_init_gives_ether_only_to_allocated_addresses(tmp_path: Path) -> None:
    first = bytes([1]) * 20
    second = bytes([2]) * 20
    assert init(tmp_path / "net", f"0x{first.hex()},evm-b/wei={10**30},evm-b/wei=1", f"0x{second.hex()}") == 0
    genesis = Genesis.from_bytes((tmp_path / "net" / "genesis.bin").read_bytes())
    for name, expected in (("evm-a", 0), ("evm-b", 10**30 + 1)):
        state = dict(genesis.get_rollup_by_name(name).state)
        balances = [read_account(state, each).balance for each in (first, second, get_address(derive_key(0)))]
        assert balances == [expected, 10**22, 0]
        assert read_account(state, MAILBOX_ADDRESS).nonce == 1


@pytest.mark.parametrize("suffix", [",fees=1", ",alpha/wei=1", ",evm-a/gold=1", f",evm-a/wei={2**256}"])
def test_invalid_ether_allocation_is_refused(tmp_path: Path, suffix: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert init(tmp_path / "net", "0x" + "ab" * 20 + suffix) == 2
    assert "--alloc" in capsys.readouterr().err
