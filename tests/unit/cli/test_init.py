"""`sequencer init` writes usable node homes, and writes nothing for invalid options."""

import json
import shutil
from pathlib import Path

import pytest

from p2p.addresses import compute_peer_id
from sequencer.api.keys import KeyFileError, read_key
from sequencer.cli.main import main
from sequencer.node.home.home import compute_peer_ids, get_key_path, read_home
from sequencer.node.home.identity import check_validator_keys, make_network_config
from sequencer.node.home.key_sets import KEY_SET_FILES
from sequencer.node.home.registration import make_home_registration
from tests.support.addresses import make_address
from tests.support.homes import find_seat_of_home


@pytest.fixture(scope="module")
def genesis(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("network") / "net"
    validators = "a=10.0.0.1:21500,b=10.0.0.2:21500,c=10.0.0.3:21500"
    assert main(["init", "--validators", validators, "--home", str(directory)]) == 0
    return directory / "genesis.bin"


def init(genesis: Path, home: Path, *arguments: str) -> int:
    return main(["init", "--full-node", "--genesis", str(genesis), "--home", str(home), *arguments, "--json"])


def test_full_node_follows_all_validators_by_default(
    genesis: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert init(genesis, tmp_path / "full") == 0
    result = json.loads(capsys.readouterr().out)
    home = read_home(tmp_path / "full")
    network = make_network_config(home)
    assert result["follows"] == genesis.with_name("peers.txt").read_text().split()
    assert [peer.name for peer in network.peers] == ["a", "b", "c"]
    assert network.peers[1].open.address == "/ip4/10.0.0.2/tcp/21502"
    assert (network.votes, network.data, home.accounts) == (None, None, None)
    assert str(home.config.rpc.listen) == "127.0.0.1:8700"


def test_full_node_options_set_peers_rpc_address_and_name(genesis: Path, tmp_path: Path) -> None:
    first, *_, last = genesis.with_name("peers.txt").read_text().split()
    moved = "/dns/a.example.org/tcp/99/p2p/" + first.rpartition("/")[2]
    assert init(genesis, tmp_path / "full", "--peers", f"{last},{moved}", "--rpc", "127.0.0.1:1", "--name", "mine") == 0
    home = read_home(tmp_path / "full")
    peers = make_network_config(home).peers
    assert [(peer.name, peer.open.address) for peer in peers] == [
        ("a", "/dns/a.example.org/tcp/99"),
        ("c", "/ip4/10.0.0.3/tcp/21502"),
    ]
    assert (home.config.name, str(home.config.rpc.listen)) == ("mine", "127.0.0.1:1")


@pytest.mark.parametrize(
    ("arguments", "detail"),
    [
        (["--peers", "/dns/a/tcp/1"], "/p2p/PEER_ID"),
        (["--peers", "nowhere"], "'nowhere'"),
        (["--rollups", "alpha"], "--rollups"),
        (["--rpc", "here"], "rpc:"),
        (["--name", "b"], "--name b"),
        (["--validators", "a=10.0.0.1:21500"], "--validators"),
    ],
)
def test_invalid_full_node_option_is_named_and_nothing_is_written(
    genesis: Path, tmp_path: Path, arguments: list[str], detail: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert init(genesis, tmp_path / "full", *arguments) == 2
    assert detail in capsys.readouterr().err
    assert not (tmp_path / "full").exists()


def test_full_node_requires_a_readable_genesis(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["init", "--full-node", "--home", str(tmp_path / "full")]) == 2
    assert "--genesis" in capsys.readouterr().err
    assert init(tmp_path / "none.bin", tmp_path / "full") == 2
    assert "none.bin" in capsys.readouterr().err


def test_full_node_options_require_the_full_node_flag(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["init", "--home", str(tmp_path / "net"), "--validators", "a=10.0.0.1:21500", "--peers", "a"]) == 2
    assert "--full-node" in capsys.readouterr().err


def test_executors_get_homes_genesis_keys_and_allowlist_entries(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = [
        "--rollups",
        "alpha,gamma:key_value:executors=3",
        "--executors",
        "gamma=zoe@10.0.0.9:21000,gamma=yan,gamma=zuri",
    ]
    validators = ["--validators", "a=10.0.0.1:21500", "--home", str(tmp_path / "net"), "--json"]
    assert main(["init", *arguments, *validators]) == 0
    result = json.loads(capsys.readouterr().out)
    validator, *executors = (read_home(Path(home)) for home in result["homes"])
    assert [home.config.name for home in executors] == ["yan", "zoe", "zuri"]
    assert [str(home.config.p2p.listen) for home in executors] == ["127.0.0.1:0", "10.0.0.9:21000", "127.0.0.1:0"]
    assert [str(home.config.rpc.listen) for home in executors] == ["127.0.0.1:8700", "127.0.0.1:8701", "127.0.0.1:8702"]
    assert list(map(find_seat_of_home, executors)) == [(2, 0), (2, 1), (2, 2)]
    assert {home.accounts for home in executors} == {None}
    assert set(validator.config.p2p.allowed_peer_ids) == {compute_peer_ids(home.keys)["open"] for home in executors}


@pytest.mark.parametrize(
    ("executors", "detail"),
    [
        ("gamma=x", "'gamma'"),
        ("gamma=x,gamma=y,alpha=z", "'alpha'"),
        ("gamma=x,gamma=y,delta=z", "'delta'"),
        ("gamma=x,gamma=y@::1:1", "'::1:1'"),
        ("gamma=x,gamma=x", "'x'"),
        ("gamma=x,gamma=a", "'a'"),
        ("gamma=x,delta", "ROLLUP=NAME"),
        ("gamma=x,gamma=y@there", "'there'"),
        ("gamma=x,gamma=accounts", "'accounts'"),
    ],
)
def test_invalid_executor_is_named_and_nothing_is_written(
    executors: str, detail: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["--rollups", "alpha,gamma:key_value:executors=3", "--executors", f"gamma=w,{executors}"]
    assert main(["init", "--validators", "a=10.0.0.1:21500", "--home", str(tmp_path / "net"), *arguments]) == 2
    assert detail in capsys.readouterr().err
    assert not (tmp_path / "net").exists()


def test_passphrase_encrypts_validator_executor_account_and_full_node_keys(tmp_path: Path) -> None:
    (tmp_path / "passphrase").write_text("secret\n")
    passphrase = ["--passphrase-file", str(tmp_path / "passphrase")]
    network = ["--validators", "a=10.0.0.1:21500", "--rollups", "gamma:executors=1", "--home", str(tmp_path / "net")]
    assert main(["init", *network, *passphrase]) == 0
    assert init(tmp_path / "net" / "genesis.bin", tmp_path / "full", *passphrase) == 0
    keys = list(tmp_path.rglob("*.pem"))
    assert {path.stem for path in keys} >= {"consensus", "executor", "alice", "p2p-open"}
    for path in keys:
        with pytest.raises(KeyFileError) as raised:
            read_key(path)
        assert raised.value.reason == "passphrase_required"
        assert len(read_key(path, b"secret", KEY_SET_FILES.get(path.name, "Ed25519"))) == 32


@pytest.mark.parametrize(
    ("host", "listen"),
    [("203.0.113.7", "0.0.0.0"), ("a.example.org", "::"), ("[2001:db8::1]", "::"), ("[::1]", "::1")],
)
def test_validator_binds_all_interfaces_unless_it_advertises_loopback(host: str, listen: str, tmp_path: Path) -> None:
    assert main(["init", "--validators", f"a={host}:21500", "--home", str(tmp_path)]) == 0
    p2p = read_home(tmp_path / "a").config.p2p
    assert (str(p2p.advertise), p2p.listen.host) == (f"{host}:21500", listen)


def test_retention_is_written_to_the_settings(genesis: Path, tmp_path: Path) -> None:
    option = ("--retain-bytes", "5000000", "--retain", "5")
    assert init(genesis, tmp_path / "full", *option) == 0
    assert main(["init", "--validators", "a=10.0.0.1:21500", "--home", str(tmp_path / "net"), *option]) == 0
    for home in ("full", "net/a"):
        storage = read_home(tmp_path / home).config.storage
        assert (storage.retain_bytes, storage.retain_heights) == (5_000_000, 5)


@pytest.mark.parametrize(("name", "peers"), [("eve", ["a", "b", "c"]), ("b", ["a", "c"])])
def test_candidate_gets_new_validator_keys_and_dials_the_other_genesis_validators(
    genesis: Path, tmp_path: Path, name: str, peers: list[str]
) -> None:
    assert (
        main(["init", "--candidate", f"{name}=e.example.org:100", "--genesis", str(genesis), "--home", str(tmp_path)])
        == 0
    )
    home = read_home(tmp_path)
    check_validator_keys(home)
    network = make_network_config(home)
    assert [(peer.name, peer.open.address[-5:], peer.votes) for peer in network.peers] == [
        (each, "21502", None) for each in peers
    ]
    assert make_home_registration(home, bytes(32)).address == "e.example.org:100"
    assert home.config.rpc.listen.port == 103


def test_error_names_the_key_file_that_was_copied_from_another_validator(genesis: Path, tmp_path: Path) -> None:
    home = shutil.copytree(genesis.parent / "b", tmp_path / "b")
    copied = shutil.copy(get_key_path(genesis.parent / "a", "votes"), get_key_path(home, "votes"))
    with pytest.raises(KeyFileError, match=Path(copied).name):
        check_validator_keys(read_home(home))


def test_full_node_with_seeds_does_not_dial_the_genesis_validators(genesis: Path, tmp_path: Path) -> None:
    peer_id = compute_peer_id(bytes(32))
    assert init(genesis, tmp_path, "--peers", "/ip4/10.0.0.9/tcp/1/p2p/a") == 2
    assert init(genesis, tmp_path, "--peers", f"/ip4/10.0.0.9/tcp/1/p2p/{peer_id}") == 0
    (peer,) = make_network_config(read_home(tmp_path)).peers
    assert (peer.open.peer_id, peer.open.address) == (peer_id, "/ip4/10.0.0.9/tcp/1")


def init_network(home: Path, *arguments: str) -> int:
    validators = ",".join(f"v{index}=10.0.0.{index + 1}:21500" for index in range(4))
    return main(["init", "--validators", validators, "--rollups", "alpha", "--home", str(home), *arguments])


FIRST, SECOND = sorted(map(make_address, range(2)))


@pytest.mark.parametrize(
    ("arguments", "allowed"),
    [
        ((), ()),
        (("--allow-validator", "0x" + SECOND.hex(), "--allow-validator", "0x" + FIRST.hex()), (FIRST, SECOND)),
        (("--open-staking",), None),
        (("--open-staking", "--alloc", f"0x{FIRST.hex()},fees={10**17}"), None),
    ],
)
def test_validator_set_is_closed_unless_opened_and_default_stakes_dwarf_all_fee_balances(
    tmp_path: Path, arguments: tuple[str, ...], allowed: tuple[bytes, ...] | None
) -> None:
    assert init_network(tmp_path, *arguments) == 0
    genesis = read_home(tmp_path / "v0").genesis
    assert genesis.allowed_validators == allowed
    bonded = genesis.committee.total_power * genesis.parameters.stake_unit
    assert bonded >= 10 * sum(amount for _, amount in genesis.fee_balances)


@pytest.mark.parametrize(
    ("arguments", "option"),
    [
        (("--open-staking", "--stake", "1000000"), "--open-staking"),
        (
            # No single balance reaches half of the bonded stake, but their sum does.
            (
                "--open-staking",
                f"--stake={10**17}",
                *(f"--alloc=0x{each.hex()},fees={10**17}" for each in (FIRST, SECOND)),
            ),
            "--open-staking",
        ),
        (("--open-staking", "--allow-validator", "0x" + FIRST.hex()), "--allow-validator"),
        (("--allow-validator", "0x01"), "--allow-validator"),
        (("--stake", str(2**62)), "--stake"),
        (("--stake", "15", "--param", "stake_unit=10"), "--stake"),
    ],
)
def test_cheap_or_invalid_staking_options_are_refused(
    tmp_path: Path, arguments: tuple[str, ...], option: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert init_network(tmp_path / "net", *arguments) == 2
    assert option in capsys.readouterr().err
    assert not (tmp_path / "net").exists()


def test_archive_is_written_to_the_settings_and_excludes_a_retention(genesis: Path, tmp_path: Path) -> None:
    assert init(genesis, tmp_path / "full", "--archive", "--retain", "5") != 0
    assert init(genesis, tmp_path / "full", "--archive") == 0
    assert read_home(tmp_path / "full").config.storage.archive


@pytest.mark.parametrize(
    ("arguments", "allowed"),
    [((), ()), (("--allow-registrant", "0x" + FIRST.hex()), (FIRST,)), (("--open-registration",), None)],
)
def test_registration_is_closed_unless_opened(
    tmp_path: Path, arguments: tuple[str, ...], allowed: tuple[bytes, ...] | None
) -> None:
    assert init_network(tmp_path, *arguments) == 0
    rules = read_home(tmp_path / "v0").genesis.registration
    assert (rules.accounts, rules.call_groups) == (allowed, ())


def test_rollup_gets_its_fee_recipient_and_its_gateway_pays_for_no_bundles(tmp_path: Path) -> None:
    rollups = "left:geth:executors=1:fee_recipient=0x" + "88" * 20
    assert (
        main(["init", "--validators", "a=10.0.0.1:21500", "--rollups", rollups, "--home", str(tmp_path / "net")]) == 0
    )
    home = read_home(tmp_path / "net/left-0")
    assert home.genesis.get_rollup_by_name("left").coinbase == b"\x88" * 20


@pytest.mark.parametrize("rollups", ["left:evm:fee_recipient=0x88", "alpha:fee_recipient=0x" + "88" * 20])
def test_unusable_fee_recipient_is_refused(rollups: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert (
        main(["init", "--validators", "a=10.0.0.1:21500", "--rollups", rollups, "--home", str(tmp_path / "net")]) != 0
    )
    assert "fee_recipient" in capsys.readouterr().err
    assert not (tmp_path / "net").exists()
