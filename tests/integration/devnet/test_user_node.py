"""A user's program in the seat of a validator. With two validators, no block is final without its votes."""

import shlex
import sys
from functools import partial
from pathlib import Path

import psutil
import pytest

from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.user_node import parse_commands
from tests.support.tools import needs_node

VOTER = Path(__file__).parents[1] / "p2p/js/voter.mjs"


@needs_node
@pytest.mark.release
def test_js_libp2p_peer_holds_its_seat_through_link_faults_a_pause_and_a_restart() -> None:
    def wait_for_block() -> None:
        devnet.wait_for_height(["val0"], devnet.get_height("val0") + 2, max_seconds=90)

    with Devnet(validators=2, rollups="alpha", commands={"val1": shlex.join(["node", str(VOTER)])}) as devnet:
        for inject in (partial(devnet.partition, "val1", "val0", one_way=True), partial(devnet.pause, "val1")):
            inject()
            wait_until(lambda: not devnet.call("val0", "seq_status")["peers"], 60, "val0 to lose its peer")
            devnet.heal()
            wait_for_block()
        programs = psutil.Process(devnet.get_pid("val1")).children()
        devnet.delay("val1", 20)
        devnet.bandwidth("val1", 100_000)
        devnet.restart("val1")
        wait_for_block()
        programs += psutil.Process(devnet.get_pid("val1")).children()
        with pytest.raises(DevnetError, match="only process and link faults"):
            devnet.clock_skew("val1", 5)
        assert (len(programs), devnet.states["val1"]) == (2, "running")
    wait_until(lambda: not any(each.is_running() and each.status() != "zombie" for each in programs), 30, "their exits")


@pytest.mark.release
def test_program_that_exits_at_once_fails_the_start_with_its_output() -> None:
    command = shlex.join([sys.executable, "-c", "raise SystemExit('no ' + 'luck')"])
    with (
        pytest.raises(DevnetError, match="no luck"),
        Devnet(validators=2, rollups="alpha", commands={"val1": command}),
    ):
        pass


@pytest.mark.parametrize(
    ("entry", "problem"),
    [
        ("val0=sh", "val0 serves the devnet's RPC"),
        ("val4=sh", "only a validator can be replaced; choose from val1, val2, val3"),
        ("gamma-0=sh", "only a validator can be replaced"),
        ("val2=sh", "val2 already has a command"),
        ("val1", "expected NAME=COMMAND"),
        ("val1=no-such-program", "the command must start with a program"),
        ("val1=sh 'open", "No closing quotation"),
    ],
)
def test_invalid_entry_is_refused_with_its_problem(entry: str, problem: str) -> None:
    with pytest.raises(DevnetError, match=f"--node {entry}: {problem}"):
        parse_commands(["val2=sh", entry], 4)
