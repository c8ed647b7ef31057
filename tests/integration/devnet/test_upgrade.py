"""A devnet follows an upgrade of its nodes."""

from __future__ import annotations

from pathlib import Path

import pytest

from sequencer.api.genesis_file import read_genesis
from sequencer.testing.devnet.api import Devnet, wait_until
from sequencer.testing.devnet.ports import find_free_addresses
from tests.support.cli import JsonCli


@pytest.mark.slow
def test_upgraded_devnet_publishes_its_new_genesis_and_admits_a_new_node(capsys: pytest.CaptureFixture[str]) -> None:
    run = JsonCli(capsys)
    with Devnet(validators=1, rollups="alpha", options=["--param", "epoch_ms=1000"]) as devnet:
        genesis = Path(devnet.ready["genesis"])
        plan = devnet.directory / "plan.toml"
        last_epoch = run("status", "--rpc", devnet.ready["rpc"])["epoch"] + 4
        devnet.kill("val0")
        run("node", "plan-upgrade", "--genesis", genesis, "--last-epoch", last_epoch, "--output", plan)
        run("node", "upgrade", "--home", genesis.with_name("val0"), "--plan", plan)
        devnet.restart("val0")
        wait_until(lambda: read_genesis(genesis).is_upgrade, 120, "the new genesis")
        devnet.add_full_node("late", find_free_addresses(1, 1)[0].port)
        devnet.wait_for_height(["late"], read_genesis(genesis).header.height + 1)
