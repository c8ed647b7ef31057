"""A devnet follows an upgrade of its nodes."""

import signal
from pathlib import Path

import pytest

from sequencer.api.genesis_file import read_genesis
from sequencer.testing import Devnet, wait_until
from sequencer.testing.checker.vote_audit import VoteAudit
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.ports import find_free_addresses
from tests.support.cli import JsonCli
from tests.support.devnet import start_devnet


def test_upgraded_devnet_publishes_its_new_genesis_and_admits_a_new_node(capsys: pytest.CaptureFixture[str]) -> None:
    run = JsonCli(capsys)
    with Devnet(validators=1, rollups="alpha", options=["--param", "epoch_ms=1000"], time="virtual", seed=1) as devnet:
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


@pytest.mark.release
def test_devnet_that_was_upgraded_twice_resumes_with_a_new_archive_node(tmp_path: Path) -> None:
    options = ("--home", str(tmp_path / "home"), "--validators", "1", "--rollups", "alpha", "--epoch-seconds", "1")
    with start_devnet(tmp_path, *options) as process:
        devnet = Devnet.attach(process.ready_file)
        genesis_file = Path(devnet.ready["genesis"])
        first_genesis = read_genesis(genesis_file)
        with pytest.raises(DevnetError, match="no_such_parameter"):
            devnet.schedule_upgrade("no_such_parameter=1")
        for fee in (500, 2_000):
            devnet.schedule_upgrade(f"fee_base={fee}")
            devnet.wait_for_upgrade()
            assert read_genesis(genesis_file).parameters.fee_base == fee
        assert process.stop(signal.SIGINT) == 0

    audit = VoteAudit()
    audit.read_vote_log("val0", devnet.get_home("val0"))
    newest = read_genesis(genesis_file)
    assert min(record.epoch for record in audit.logged) < newest.first_epoch
    assert audit.find_equivocations() == []

    genesis_file.write_bytes(first_genesis.to_bytes())  # The supervisor may be stopped before it publishes a genesis.
    with start_devnet(tmp_path, *options, "--full-nodes", "1") as process:
        devnet = Devnet.attach(process.ready_file)
        assert read_genesis(genesis_file).hash == newest.hash
        devnet.wait_until_synced("full0", ["val0"], 120)
        assert devnet.call("full0", "seq_status")["oldest_height"] == newest.header.height + 1
