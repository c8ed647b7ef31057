"""Each fault verb has its effect on real node processes, and the control server refuses web pages.

`test_fault_scripts.py` covers disk errors and two-way partitions on real processes.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import httpx
import psutil
import pytest

from sequencer.api.discovery import make_discovery_path
from sequencer.cli.main import main
from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.ports import find_free_addresses
from sequencer.testing.devnet.ready import publish

MAX_SECONDS = 60
LAG_BLOCKS = 6
KILL = {"jsonrpc": "2.0", "id": 1, "method": "fault_kill", "params": {"node": "val0"}}


@pytest.fixture(scope="module")
def shared_pair() -> Iterator[Devnet]:
    with Devnet(validators=1, rollups="alpha", full_nodes=1) as devnet:
        yield devnet


@pytest.fixture
def pair(shared_pair: Devnet) -> Devnet:
    """A validator and a full node that follows it."""
    shared_pair.heal(wait=False)
    shared_pair.wait_until_synced("full0", ["val0"], MAX_SECONDS)
    return shared_pair


def wait_for_blocks(devnet: Devnet, node: str, count: int) -> None:
    devnet.wait_for_height([node], devnet.get_height(node) + count)


def count_peers(devnet: Devnet) -> list[int]:
    return [devnet.call(node, "seq_status")["peers"] for node in devnet.validators]


def test_killed_node_stays_dead_until_it_is_restarted(pair: Devnet) -> None:
    pid = pair.get_pid("val0")
    height = pair.get_height("val0")
    pair.kill("val0")
    assert not psutil.pid_exists(pid)
    assert not pair.is_responding("val0")
    assert pair.states == {"val0": "dead", "full0": "running"}
    assert pair.faults == [{"kind": "kill", "nodes": ["val0"]}]
    with pytest.raises(DevnetError, match="val0 is dead; restart it"):
        pair.pause("val0")
    pair.restart("val0")
    assert pair.faults == []
    assert Devnet.attach(pair.directory / "ready.json").get_node("val0")["pid"] == pair.get_pid("val0") != pid
    assert os.getsid(pair.get_pid("val0")) == pair.get_pid("val0")
    pair.wait_for_height(pair.nodes, height + 3)


def test_paused_node_does_not_respond_and_gets_the_faults_that_it_missed(pair: Devnet) -> None:
    pair.pause("full0")
    assert pair.states["full0"] == "paused"
    assert not pair.is_responding("full0")
    pair.clock_skew("full0", -3_600)
    pair.resume("full0")
    assert pair.faults == [{"kind": "clock_skew", "nodes": ["full0"], "seconds": -3_600}]
    wait_until(lambda: int(pair.call("full0", "seq_status")["clock_skew_ms"] or 0) < -3_500_000, MAX_SECONDS, "skew")


@pytest.mark.parametrize(
    "inject",
    [
        pytest.param(lambda devnet: devnet.partition("val0", "full0", one_way=True), id="one_way"),
        pytest.param(lambda devnet: devnet.delay("val0", 60_000), id="delay"),
        pytest.param(lambda devnet: devnet.delay("val0", 60_000, to="full0"), id="link_delay"),
        pytest.param(lambda devnet: devnet.loss("val0", 1), id="loss"),
        pytest.param(lambda devnet: devnet.bandwidth("val0", 10), id="bandwidth"),
    ],
)
def test_network_fault_keeps_blocks_from_a_follower_until_healed(
    pair: Devnet, inject: Callable[[Devnet], None]
) -> None:
    inject(pair)
    height = pair.get_height("val0")
    wait_for_blocks(pair, "val0", LAG_BLOCKS)
    assert pair.get_height("full0") <= height + 1  # The validator may have sent a block before it executed it.
    pair.heal()
    pair.wait_for_height(["full0"], height + LAG_BLOCKS)


def test_delay_of_a_link_is_listed_replaced_and_removed_apart_from_that_of_its_sender(pair: Devnet) -> None:
    pair.delay("val0", 1)
    pair.delay("val0", 2, to="full0")
    assert main(["fault", "delay", "val0", "3", "--to", "full0", "--ready-file", f"{pair.directory}/ready.json"]) == 0
    node_delay = {"kind": "delay", "nodes": ["val0"], "milliseconds": 1}
    assert pair.faults == [node_delay, {"kind": "delay", "nodes": ["val0"], "to": "full0", "milliseconds": 3}]
    assert "delay val0 -> full0 milliseconds=3" in [span.label for span in pair.make_report().nodes[0].faults]
    pair.delay("val0", 0, to="full0")
    assert pair.faults == [node_delay]


def test_fault_hits_the_devnet_that_the_variable_names_and_says_so(
    pair: Devnet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    publish(make_discovery_path(is_scripted=True), pair.ready)
    with Devnet(1, "alpha", time="real", strict=False) as other:
        monkeypatch.setenv("SEQUENCER_RPC", pair.get_url("full0"))
        assert main(["fault", "delay", "val0", "1"]) == 0
        assert (len(pair.faults), other.faults) == (1, [])
        assert pair.ready["rpc"] in capsys.readouterr().out
        assert Devnet.attach().ready["control"] == pair.ready["control"]
        pair.delay("val0", 0)
        monkeypatch.delenv("SEQUENCER_RPC")
        assert main(["fault", "delay", "val0", "1"]) == 0
        assert (pair.faults, len(other.faults)) == ([], 1)
        assert other.ready["rpc"] in capsys.readouterr().out


def test_command_injects_a_fault_and_the_devnet_prints_it(pair: Devnet, capsys: pytest.CaptureFixture[str]) -> None:
    options = ["--ready-file", str(pair.directory / "ready.json")]
    assert main(["fault", "clock-skew", "full0", "-1.5", *options]) == 0
    assert "clock_skew full0 seconds=-1.5" in capsys.readouterr().out
    assert "fault: clock_skew full0 seconds=-1.5" in (pair.directory / "output.txt").read_text()
    assert main(["fault", "clock-skew", "full0", "0", "--json", *options]) == 0
    assert json.loads(capsys.readouterr().out)["faults"] == []
    assert main(["fault", "kill", "val9", *options]) == 2
    assert "'val9' is unknown; choose from val0, full0" in capsys.readouterr().err
    assert main(["fault", "loss", "val0", "10", *options]) == 2
    assert capsys.readouterr().err == "error: FRACTION 10: must be at most 1\n"


@pytest.mark.parametrize(
    ("method", "parameters", "field"),
    [
        ("fault_loss", {"node": "val0", "fraction": 5}, "params.fraction"),
        ("fault_delay", {"node": "val0"}, "milliseconds"),
        ("fault_delay", {"node": "val0", "milliseconds": float("nan")}, "milliseconds"),
        ("fault_delay", {"node": "val0", "milliseconds": 1, "to": "val0"}, "to: "),
        ("fault_delay", {"node": "val0", "milliseconds": 1, "to": "val9"}, "to: "),
        ("fault_partition", {"groups": [["val0"], ["val0"]]}, "groups"),
        ("fault_partition", {"groups": [["val0", "full0"]]}, "groups"),
        ("fault_explode", {}, "method"),
    ],
)
def test_invalid_call_names_the_field(pair: Devnet, method: str, parameters: dict[str, object], field: str) -> None:
    with pytest.raises(DevnetError, match=field):
        pair.control(method, **parameters)
    assert pair.faults == []


@pytest.mark.parametrize(
    ("headers", "padding", "status"),
    [
        ({"origin": "https://example.org"}, 0, 403),
        ({"origin": "http://127.0.0.1:3000"}, 0, 403),
        ({"origin": "null"}, 0, 403),
        ({"host": "rebound.example.org"}, 0, 403),
        ({"content-type": "text/plain"}, 0, 415),
        ({"content-type": "application/x-www-form-urlencoded"}, 0, 415),
        ({}, 100_000, 413),
    ],
)
def test_cross_origin_non_json_or_oversized_request_is_refused(
    pair: Devnet, headers: dict[str, str], padding: int, status: int
) -> None:
    url = f"{pair.ready['control']}/control"
    body = json.dumps(KILL) + " " * padding
    response = httpx.post(url, content=body, headers={"content-type": "application/json", **headers}, trust_env=False)
    assert response.status_code == status
    assert pair.states["val0"] == "running"


def test_same_origin_request_is_served_on_loopback_and_nodes_have_no_fault_methods(pair: Devnet) -> None:
    origin = pair.ready["control"]
    call = {**KILL, "method": "fault_list", "params": {}}
    assert origin.startswith("http://127.0.0.1:")
    response = httpx.post(f"{origin}/control", json=call, headers={"origin": origin}, trust_env=False)
    assert [node["role"] for node in response.json()["result"]["nodes"]] == ["validator", "full_node"]
    with pytest.raises(RuntimeError, match="-32601"):
        pair.call("val0", "fault_list")


@pytest.mark.devnet(rollups="alpha", time="virtual", seed=1)
def test_partition_stalls_the_chain_across_a_restart_until_healed(devnet: Devnet) -> None:
    wait_until(lambda: count_peers(devnet) == [3] * 4, MAX_SECONDS, "all connections")
    devnet.partition(["val0", "val1"], ["val2", "val3"])
    wait_until(lambda: count_peers(devnet) == [1] * 4, MAX_SECONDS, "the connections to time out")
    height = max(map(devnet.get_height, devnet.validators))
    devnet.restart("val0")
    wait_until(lambda: count_peers(devnet) == [1] * 4, MAX_SECONDS, "val0 to reach val1")
    assert max(map(devnet.get_height, devnet.validators)) == height
    devnet.heal()
    devnet.wait_for_height(devnet.validators, height + 3)
    devnet.pause("val3")  # The devnet must still shut down cleanly.


def test_pytest_plugin_loads_nothing_else() -> None:
    program = "import sys, sequencer.testing.devnet.pytest_plugin; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    loaded = {name for name in modules if name.startswith(("sequencer", "p2p", "trio"))}
    assert loaded == {
        "sequencer",
        "sequencer.testing",
        "sequencer.testing.devnet",
        "sequencer.testing.devnet.pytest_plugin",
        "sequencer.testing.devnet.pytest_summary",
        "sequencer.testing.devnet.variables",
    }


def test_added_full_node_serves_as_the_seed_of_another() -> None:
    with Devnet(validators=1, rollups="alpha", time="virtual", seed=1) as devnet:
        devnet.add_full_node("first", find_free_addresses(1)[0].port)
        devnet.add_full_node("second", find_free_addresses(1)[0].port, seeds=["first"])
        devnet.wait_until_synced("second", ["val0"], 90)


@pytest.mark.release
def test_added_nodes_are_supervised_and_take_every_fault() -> None:
    with Devnet(validators=1, rollups="alpha") as devnet:
        devnet.add_full_node("late", find_free_addresses(1)[0].port)
        devnet.add_validators("new")
        devnet.wait_until_synced("late", ["val0"], 90)
        devnet.delay("new", 5)
        devnet.pause("new")
        devnet.kill("late")
        assert devnet.states == {"val0": "running", "late": "dead", "new": "paused"}
        devnet.heal()
        assert devnet.is_responding("late")
        for name in ("late", "../home", "absent"):
            with pytest.raises(DevnetError, match="node: "):
                devnet.control("node_add", node=name)
        pids = [devnet.get_pid(name) for name in ("late", "new")]
        devnet.pause("new")  # The devnet must still shut down cleanly.
    assert not any(map(psutil.pid_exists, pids))
