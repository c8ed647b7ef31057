"""The ready file that describes a running devnet, and the CLI features that read it."""

import json
import subprocess
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from sequencer.api.discovery import choose_devnet, find_devnet, make_discovery_path
from sequencer.api.usage import CommandError
from sequencer.cli.commands import bridge
from sequencer.cli.common import add_node_names, list_urls
from sequencer.cli.main import main
from sequencer.cli.testing.reporters import TextReporter, suggest_commands
from sequencer.cli.testing.workloads import find_executors
from sequencer.testing.devnet import ready

READY: dict[str, Any] = {
    "rpc": "http://127.0.0.1:8600",
    "dashboard": "http://127.0.0.1:8700/dashboard",
    "network_id": "0x" + "ab" * 32,
    "profile": "development",
    "is_exposed": False,
    "genesis": "/x/genesis.bin",
    "rollups": [
        {"name": "alpha", "vm": "transfer", "kind": "embedded"},
        {"name": "gamma", "vm": "key_value", "kind": "external"},
    ],
    "validators": [
        {
            "name": f"val{index}",
            "peer_ids": {"votes": f"12D3KooWvotes{index}xyz"},
            "p2p": {"open": "/ip4/127.0.0.1/tcp/21000"},
            "rpc": f"http://127.0.0.1:{8600 + index}",
            "pid": 100 + index,
            "home": f"/x/val{index}",
        }
        for index in range(10)
    ],
    "executors": [
        {
            "name": "gamma-0",
            "peer_ids": {"open": "12D3KooWgamma"},
            "p2p": {"open": "/ip4/127.0.0.1/tcp/22001"},
            "rpc": "http://127.0.0.1:8611",
            "pid": 300,
            "home": "/x/gamma-0",
            "rollup": "gamma",
        }
    ],
    "full_nodes": [
        {
            "name": "full0",
            "peer_ids": {"open": "12D3KooWfull"},
            "p2p": {"open": "/ip4/127.0.0.1/tcp/22000"},
            "rpc": "http://127.0.0.1:8610",
            "pid": 200,
            "home": "/x/full0",
        }
    ],
    "accounts": [{"name": "alice", "address": "0x" + "cd" * 32, "key_file": "/x/accounts/alice.pem"}],
}
SECOND = {"rpc": "http://127.0.0.1:9999", "network_id": "0x02"}


@pytest.fixture(autouse=True)
def _isolated_runtime_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))


def test_writing_the_ready_file_leaves_no_temporary_file(tmp_path: Path) -> None:
    path = tmp_path / "out" / "ready.json"
    path.parent.mkdir()
    ready.write_ready(path, READY)
    assert json.loads(path.read_text()) == READY
    assert list(path.parent.iterdir()) == [path]
    assert path.stat().st_mode & 0o777 == 0o600


def test_second_devnet_is_the_default_only_while_it_runs() -> None:
    first = make_discovery_path()
    ready.publish(first, READY)
    second = make_discovery_path()
    ready.publish(second, SECOND)
    ready.publish(first, READY)  # A devnet publishes again when it restarts a node.
    assert choose_devnet() == SECOND
    second.unlink()
    assert choose_devnet() == READY
    first.unlink()
    assert choose_devnet() == {}


def test_devnet_of_a_script_is_the_default_only_while_none_was_started_by_hand() -> None:
    own = make_discovery_path()
    ready.publish(own, READY)
    ready.publish(make_discovery_path(is_scripted=True), SECOND)
    assert choose_devnet() == READY
    assert find_devnet(network_id=SECOND["network_id"]) == SECOND
    own.unlink()
    assert choose_devnet() == SECOND


@pytest.mark.parametrize(
    "url", ["http://127.0.0.1:8600", "http://localhost:8611/", "http://127.0.0.1:8610/evm/gamma?x=1"]
)
def test_variable_chooses_the_devnet_that_names_refer_to(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    ready.publish(make_discovery_path(is_scripted=True), READY)
    ready.publish(make_discovery_path(), {**SECOND, "validators": [{"name": "val0", "rpc": "http://127.0.0.1:1"}]})
    assert list_urls("val0") == ["http://127.0.0.1:1"]
    monkeypatch.setenv("SEQUENCER_RPC", url)
    assert list_urls("val0") == ["http://127.0.0.1:8600"]


@pytest.mark.parametrize("node", ["http://127.0.0.1:1/?key=token", "http://127.0.0.1:port", "127.0.0.1:8600", "val99"])
def test_faults_and_names_are_refused_if_no_devnet_has_the_chosen_node(
    node: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    ready.publish(make_discovery_path(), READY)
    monkeypatch.setenv("SEQUENCER_RPC", node)
    for command in (["fault", "pause", "val0"], ["status", "--rpc", "val0"]):
        assert main([*command, "--json"]) == 2
        refusal = json.loads(capsys.readouterr().out)
        assert refusal["error"] == "no_devnet"
        assert refusal["message"].startswith("SEQUENCER_RPC: ")
        assert "token" not in refusal["message"]
    assert list_urls("http://127.0.0.1:2") == ["http://127.0.0.1:2"]


def test_message_names_only_the_urls_of_a_devnets_nodes() -> None:
    ready.publish(make_discovery_path(), READY)
    url = READY["validators"][1]["rpc"]
    assert add_node_names(f"no status from {url}/, {url}0/") == f"no status from val1 ({url}), {url}0/"
    assert add_node_names(f"{url}/evm/left") == f"{url}/evm/left"


def test_file_of_a_killed_devnet_is_ignored_and_deleted() -> None:
    with subprocess.Popen(["true"]) as ended:
        path = make_discovery_path().with_name(f"devnet-1-1-{ended.pid}.json")
    ready.publish(path, READY)
    assert choose_devnet() == {}
    assert not path.exists()


def test_older_devnet_is_found_by_its_own_node_and_by_one_that_has_joined(monkeypatch: pytest.MonkeyPatch) -> None:
    ready.publish(make_discovery_path(), READY)
    ready.publish(make_discovery_path(), SECOND)
    assert find_devnet(READY["executors"][0]["rpc"]) == READY
    assert find_devnet("http://joined") == {}
    status = SimpleNamespace(network_id=bytes.fromhex(READY["network_id"].removeprefix("0x")))
    client = SimpleNamespace(get_status=lambda: status)
    monkeypatch.setattr(bridge, "connect", lambda url: nullcontext(client))
    assert bridge._choose_devnet("http://joined") == READY
    assert bridge._choose_devnet(None) == SECOND


def test_command_uses_all_nodes_of_the_devnet_unless_one_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SEQUENCER_RPC", raising=False)
    with pytest.raises(CommandError, match="no devnet is running"):
        list_urls("val0")
    ready.publish(make_discovery_path(), READY)
    validators = [node["rpc"] for node in READY["validators"]]
    executor = READY["executors"][0]
    assert list_urls(None)[: len(validators)] == validators
    assert executor["rpc"] in list_urls(None)
    assert list_urls(executor["name"]) == [executor["rpc"]]
    monkeypatch.setenv("SEQUENCER_RPC", "val1")
    assert list_urls(None) == [validators[1]]
    with pytest.raises(CommandError, match=r"'val99' is unknown; expected a URL .* or one of val0, val1"):
        list_urls("val99")


def test_executors_are_found_only_for_a_node_of_the_same_devnet() -> None:
    assert find_executors(READY["rpc"]) == {}
    ready.publish(make_discovery_path(), READY)
    assert find_executors(READY["rpc"]) == {"gamma": "http://127.0.0.1:8611"}
    assert find_executors("http://127.0.0.1:3") == {}


def test_banner_describes_the_network_and_abridges_the_validator_list(capsys: pytest.CaptureFixture[str]) -> None:
    TextReporter("seed 42").on_ready(READY, 1.94)
    banner = capsys.readouterr().out
    for text in (
        "http://127.0.0.1:8600",
        "http://127.0.0.1:8700/dashboard",
        "ready in 1.9 s",
        "seed 42",
        "alpha  transfer",
        "gamma  key_value VM, external",
        "by gossip)\n  gamma-0",
        "pid 300",
        "pid 107",
        "Full nodes\n  full0",
        "pid 200",
        "2 more",
        "alice",
    ):
        assert text in banner
    assert "pid 108" not in banner
    assert banner.splitlines()[2] == "Sequencer"
    assert "sequencer fault kill val9" in banner


def list_suggestions(*rollups: tuple[str, str, str]) -> str:
    named = [dict(zip(("name", "vm", "kind"), rollup, strict=True)) for rollup in rollups]
    executors = READY["executors"] if any(rollup[2] == "external" for rollup in rollups) else []
    return "\n".join(command for command, _ in suggest_commands({**READY, "rollups": named, "executors": executors}))


def test_banner_suggests_only_commands_that_the_rollups_support() -> None:
    alpha = ("alpha", "transfer", "embedded")
    beta = ("beta", "amm", "embedded")
    embedded = list_suggestions(alpha, beta)
    external = list_suggestions(alpha, beta, ("delta", "transfer", "external"))
    neither = list_suggestions(alpha, ("gamma", "key_value", "external"))
    assert ["example swap" in text for text in (embedded, external, neither)] == [True, True, False]
    assert ["example external_swap" in text for text in (embedded, external, neither)] == [False, True, False]
    evm = [(name, "evm", "embedded") for name in ("evm-a", "evm-b")]
    assert ["example arbitrage" in list_suggestions(*evm[:count]) for count in (1, 2)] == [False, True]
    assert ["bundle trace" in text for text in (embedded, external, neither)] == [False, True, True]
    assert ["fault pause gamma-0" in text for text in (embedded, external, neither)] == [False, True, True]


def test_banner_shows_the_endpoint_and_first_key_of_an_evm_rollup(capsys: pytest.CaptureFixture[str]) -> None:
    rollup = {"name": "evm-a", "vm": "evm", "kind": "embedded", "chain_id": 901, "eth_rpc": "http://node/evm/evm-a"}
    ethereum = {"mnemonic": "some words", "ether": 5_000, "accounts": [{"address": "0xad", "private_key": "0x5ec2e7"}]}
    TextReporter("seed 42").on_ready({**READY, "rollups": [rollup], "ethereum": ethereum}, 1)
    banner = capsys.readouterr().out
    assert banner.splitlines()[2:4] == ["EVM chains", "  evm-a  chain id 901, http://node/evm/evm-a"]
    assert all(text in banner for text in ("0x5ec2e7", "some words", "5,000 ether"))
