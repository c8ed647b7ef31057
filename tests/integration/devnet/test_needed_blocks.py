"""Nothing discards the blocks that stopped executors need, unless their rollup is abandoned or a stranger's (A49d)."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from sequencer.node.home.home import get_peer_address, read_home
from sequencer.node.home.replica_config import make_replica_config
from sequencer.node.home.upgrades import PREDECESSOR_FILE, get_upgrade_directory
from sequencer.node.store.node_store import MIN_RETAIN_BYTES
from sequencer.node.store.retention import WARNING_SHARE
from sequencer.protocol.chain.genesis import RegistrationRules
from sequencer.protocol.codec import U64_MAX
from sequencer.testing import Devnet, wait_until
from tests.integration.devnet.test_executor_outage import (
    MAX_SECONDS,
    OPTIONS,
    RETAINED_HEIGHTS,
    User,
    get_oldest_height,
    get_storage_warnings,
    kill_executors,
    pass_heights,
    wait_until_pruned,
    wait_until_working,
)
from tests.integration.devnet.test_first_executors import (
    run_as_alice,
    seat_executor,
    start_executor,
)

SMALL_DISK = (*OPTIONS, "--set", f"storage.retain_bytes={MIN_RETAIN_BYTES}")
ROLLUPS = "alpha,feed:data,paid:transfer:executors=1"


def start_outage(devnet: Devnet, rollup: str = "paid") -> tuple[User, int]:
    """Kill the executors and then change the rollup. Return the user and a height that includes that change."""
    user = User(devnet)
    assert user.pay_on(rollup) == "COMMIT"
    kill_executors(devnet)
    assert user.send_gold_to(rollup) == "COMMIT"
    return user, devnet.get_height("val0")


def get_needed_bytes(devnet: Devnet, rollup: str) -> float:
    return devnet.get_metrics("val0")[f'sequencer_needed_blocks_bytes{{rollup="{rollup}"}}']


def count_installed_snapshots(devnet: Devnet, node: str) -> float:
    return devnet.get_metrics(node).get('sequencer_events_total{event="sync_snapshots_installed"}', 0)


def get_sync_state(devnet: Devnet, node: str) -> str:
    return devnet.call(node, "seq_status")["sync_state"] or ""


def restart_with(devnet: Devnet, node: str, setting: str, value: object) -> None:
    devnet.change_setting(node, setting, value)
    devnet.restart(node)
    wait_until(lambda: devnet.is_responding(node), MAX_SECONDS, "the restart")


def test_A49d_needed_blocks_outgrow_retain_bytes_and_the_node_names_their_rollup_and_size() -> None:
    with Devnet(1, ROLLUPS, options=SMALL_DISK, time="virtual", seed=1) as devnet:
        user, changed_height = start_outage(devnet)
        assert get_storage_warnings(devnet) == []

        user.post_data_until(lambda: get_storage_warnings(devnet))
        assert WARNING_SHARE <= devnet.get_metrics("val0")['sequencer_needed_blocks_ratio{rollup="paid"}'] < 0.75
        user.post_data_until(lambda: get_needed_bytes(devnet, "paid") > 2 * MIN_RETAIN_BYTES)

        assert get_oldest_height(devnet) < changed_height
        warning = devnet.call("val0", "seq_status")["warnings"]["needed_blocks_filling:paid"]
        assert re.search(r"2\.\d MiB.*storage\.abandoned_rollups", warning)
        devnet.heal()
        wait_until_working(devnet, user, ["paid"])
        wait_until_pruned(devnet, changed_height)
        wait_until(lambda: not get_storage_warnings(devnet), MAX_SECONDS, "the end of the warning")


@pytest.mark.release
def test_A49d_validators_that_fall_far_behind_in_turn_replay_the_needed_blocks() -> None:
    with Devnet(4, "alpha,paid:transfer:executors=1", options=OPTIONS, time="virtual", seed=1) as devnet:
        user, changed_height = start_outage(devnet)
        for index, node in enumerate(devnet.validators):
            other = devnet.validators[index - 1]
            devnet.wait_for_height([node], changed_height)
            devnet.kill(node)
            height = devnet.get_height(other) + 3 * RETAINED_HEIGHTS
            devnet.wait_for_height([other], height, MAX_SECONDS)
            devnet.restart(node)
            devnet.wait_for_height([node], height, MAX_SECONDS)
            assert count_installed_snapshots(devnet, node) == 0

        devnet.heal()

        wait_until_working(devnet, user, ["paid"])


@pytest.mark.release
def test_A49d_last_node_with_needed_blocks_takes_a_snapshot_only_after_the_executors_have_them() -> None:
    with Devnet(1, "alpha,paid:transfer:executors=1", full_nodes=1, options=OPTIONS, time="virtual", seed=1) as devnet:
        user, changed_height = start_outage(devnet)
        devnet.wait_for_height(["full0"], changed_height + RETAINED_HEIGHTS)
        devnet.kill("full0")
        restart_with(devnet, "val0", "storage.abandoned_rollups", ["paid"])
        wait_until_pruned(devnet, changed_height + 3 * RETAINED_HEIGHTS)
        assert get_storage_warnings(devnet) == []

        devnet.restart("full0")
        wait_until(lambda: "which paid needs" in get_sync_state(devnet, "full0"), MAX_SECONDS, "the refusal")
        peers = [get_peer_address(read_home(devnet.get_home(name))) for name in ("val0", "full0")]
        restart_with(devnet, "paid-0", "p2p.peers", peers)

        wait_until_working(devnet, user, ["paid"])
        devnet.wait_for_height(["full0"], devnet.get_height("val0"), MAX_SECONDS)


@pytest.mark.release
def test_A49d_needed_blocks_outgrow_retain_bytes_across_an_upgrade() -> None:
    with Devnet(1, ROLLUPS, options=(*SMALL_DISK, "--epoch-seconds", "10"), time="virtual", seed=1) as devnet:
        start_outage(devnet)
        devnet.schedule_upgrade("idle_ms=400")
        wait_until(lambda: "val0" not in devnet.list_upgrading_nodes(), MAX_SECONDS, "the upgrade")
        pass_heights(devnet, RETAINED_HEIGHTS)
        user = User(devnet)
        user.post_data_until(lambda: get_needed_bytes(devnet, "paid") > 2 * MIN_RETAIN_BYTES)

        devnet.heal()

        devnet.wait_for_upgrade()
        wait_until_working(devnet, user, ["paid"])


@pytest.mark.release
def test_A49d_rollup_that_anyone_could_register_holds_back_only_retain_bytes_and_needs_an_archive() -> None:
    options = (*SMALL_DISK, "--epoch-seconds", "3")
    with Devnet(1, "alpha,feed:data", full_nodes=1, options=options, time="virtual", seed=1, strict=False) as devnet:
        restart_with(devnet, "full0", "storage.archive", True)
        run_as_alice(devnet, "rollup register late --vm transfer --executors 1")
        seat_executor(devnet, 0)
        start_executor(devnet, 0)
        wait_until(lambda: is_certifying(devnet, "late"), MAX_SECONDS, "the first roots")
        user = User(devnet)
        devnet.kill("late-0")
        assert user.send_gold_to("late") == "COMMIT"
        changed_height = devnet.get_height("val0")

        user.post_data_until(lambda: get_storage_warnings(devnet))
        assert get_storage_warnings(devnet) == ["needed_blocks_filling:late"]
        user.post_data_until(lambda: get_oldest_height(devnet) > changed_height + RETAINED_HEIGHTS)
        assert get_storage_warnings(devnet) == ["needed_blocks_pruned:late"]
        assert get_needed_bytes(devnet, "late") < 1.25 * MIN_RETAIN_BYTES
        assert get_storage_warnings(devnet, "full0") == []

        peers = [get_peer_address(read_home(devnet.get_home(name))) for name in ("val0", "full0")]
        restart_with(devnet, "late-0", "p2p.peers", peers[:1])
        advice = rf"blocks {devnet.get_height('late-0') + 1} to \d+.*p2p\.peers"
        wait_until(lambda: bool(re.search(advice, get_sync_state(devnet, "late-0"))), MAX_SECONDS, "the advice")
        restart_with(devnet, "late-0", "p2p.peers", peers)
        devnet.wait_for_height(["late-0"], devnet.get_height("val0"), MAX_SECONDS)
        wait_until(lambda: not get_storage_warnings(devnet), MAX_SECONDS, "the end of the warning")


def is_certifying(devnet: Devnet, rollup: str) -> bool:
    return f'sequencer_needed_blocks_bytes{{rollup="{rollup}"}}' in devnet.get_metrics("val0")


def test_A49d_node_protects_the_rollups_that_started_before_registration_was_first_open() -> None:
    options = (*OPTIONS, "--epoch-seconds", "3")
    with Devnet(1, "alpha,paid:transfer:executors=1", options=options, time="virtual", seed=1) as devnet:
        devnet.schedule_upgrade("idle_ms=400")
        devnet.wait_for_upgrade()
        home = read_home(devnet.get_home("val0"))
        assert make_replica_config(read_home(devnet.get_home("paid-0"))).needed_blocks.protected_until is None

        def get_protected_until(path: Path, accounts: tuple[bytes, ...] | None) -> int | None:
            genesis = replace(home.genesis, registration=RegistrationRules(accounts))
            directory = get_upgrade_directory(home.path, genesis)
            directory.mkdir(exist_ok=True)
            (directory / PREDECESSOR_FILE).write_bytes(predecessor)
            return make_replica_config(replace(home, path=path, genesis=genesis)).needed_blocks.protected_until

        predecessor = (get_upgrade_directory(home.path, home.genesis) / PREDECESSOR_FILE).read_bytes()
        without_history = home.path / "empty"
        assert get_protected_until(without_history, ()) == U64_MAX
        assert get_protected_until(without_history, None) == home.genesis.header.height
        assert get_protected_until(home.path, ()) == 0  # A devnet's first genesis lets anyone register.
