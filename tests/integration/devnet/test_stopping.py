"""Shutdown, node crashes and resumption of a devnet."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

from tests.support.devnet import start_devnet

SMALL = ("--validators", "2")


def test_sigterm_exits_0_and_stops_every_node(tmp_path: Path) -> None:
    with start_devnet(tmp_path, *SMALL) as devnet:
        assert devnet.stop(signal.SIGTERM) == 0
        assert devnet.wait_for_event("stopped").keys() >= {"height", "committed", "aborted"}
        assert devnet.wait_for_orphans() == []
        assert devnet.read_errors() == ""


def test_killed_parent_leaves_no_orphan(tmp_path: Path) -> None:
    with start_devnet(tmp_path, *SMALL) as devnet:
        devnet.stop(signal.SIGKILL)
        assert devnet.wait_for_orphans() == []


def test_killed_validator_is_reported_with_the_loss_of_quorum(tmp_path: Path) -> None:
    with start_devnet(tmp_path, *SMALL) as devnet:
        devnet.nodes[1].kill()
        event = devnet.wait_for_event("node_exited")
        assert (event["name"], event["has_quorum"]) == ("val1", False)
        assert "SIGKILL" in event["message"]
        assert devnet.stop(signal.SIGINT) == 0


def test_home_is_resumed_with_the_same_chain_and_ports(tmp_path: Path) -> None:
    home = ("--home", str(tmp_path / "net"))
    with start_devnet(tmp_path, *SMALL, *home) as first:
        height = first.run_json("status")["height"]
        first.stop(signal.SIGINT)
    with start_devnet(tmp_path, *home) as second:
        assert second.ready["chain_id"] == first.ready["chain_id"]
        ports = [[validator["p2p"] for validator in run.ready["validators"]] for run in (first, second)]
        assert ports[0] == ports[1]
        assert second.run_json("status")["height"] >= height
        second.stop(signal.SIGINT)


def test_busy_requested_port_exits_2_and_names_its_owner(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        result = subprocess.run(
            [sys.executable, "-m", "sequencer", "devnet", "--port", str(port), "--home", str(tmp_path / "net")],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
    assert result.returncode == 2
    assert f"port {port}" in result.stderr
    assert f"pid {os.getpid()}" in result.stderr
    assert "Traceback" not in result.stderr
