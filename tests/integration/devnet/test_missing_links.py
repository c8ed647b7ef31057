"""Whole nodes keep serving their clients while links between them stay broken (F7-F9)."""

from collections.abc import Sequence
from unittest.mock import patch

import pytest

from p2p.py_libp2p.router import HardenedRouter
from sequencer.cli.main import main
from sequencer.testing import Checker, Devnet, wait_until

pytestmark = [
    pytest.mark.devnet(rollups="alpha", full_nodes=1, profile="public", time="virtual", seed=1),
]

MAX_SECONDS = 90
TRANSFER = ("account", "send", "--from", "alice", "--to", "bob", "--amount", "1")


def break_links(devnet: Devnet, node: str, others: Sequence[str]) -> None:
    """Separate a node from others, and wait until it has noticed."""
    devnet.partition([node], others)

    def is_disconnected() -> bool:
        return set(others).isdisjoint(devnet.call(node, "seq_status")["connected"])

    wait_until(is_disconnected, MAX_SECONDS, f"{node} to lose its links")


def assert_receipts_from(devnet: Devnet, *nodes: str) -> None:
    """Send a transfer to each node, and wait for its verified receipt from that node."""
    for node in nodes:
        # The node supplies the sequence number, so it must have seen the previous transfer.
        devnet.wait_for_height([node], devnet.get_height("val2"), MAX_SECONDS)
        assert main([*TRANSFER, "--rpc", devnet.get_url(node)]) == 0
        assert devnet.read_bans(node) == {}


def test_F8_quorum_with_one_validator_down_and_one_broken_link_commits_also_after_a_restart(devnet: Devnet) -> None:
    devnet.kill("val3")
    break_links(devnet, "val0", ["val1"])
    assert_receipts_from(devnet, "val0", "val1", "val2", "full0")
    devnet.kill("val0")
    devnet.restart("val0")
    wait_until(lambda: devnet.is_responding("val0"), MAX_SECONDS, "val0 to start")
    devnet.wait_for_height(["val0"], devnet.get_height("val2") + 3, MAX_SECONDS)
    assert_receipts_from(devnet, "val0")


@pytest.mark.release
@pytest.mark.devnet(rollups="alpha", full_nodes=2, profile="public", time="virtual", seed=1)
def test_validators_forward_gossip_only_to_those_that_its_origin_cannot_reach(devnet: Devnet) -> None:
    with devnet.client() as client:
        names = {validator.open: validator.name for validator in client.genesis.validators}

    def list_recipients_of_copies() -> set[str]:
        with patch.object(HardenedRouter, "send_message", autospec=True, side_effect=send_message) as spy:
            assert_receipts_from(devnet, "full0")
        calls = [call.args for call in spy.call_args_list]
        copies = [peers for router, message, peers in calls if message.from_id != router.pubsub.my_id.to_bytes()]
        return {names.get(str(peer), "follower") for peers in copies for peer in peers}

    send_message = HardenedRouter.send_message
    devnet.kill("val3")
    devnet.wait_for_height(["full0", "full1"], devnet.get_height("val2") + 5, MAX_SECONDS)
    assert list_recipients_of_copies() == {"follower"}
    break_links(devnet, "full0", ["val0"])
    assert list_recipients_of_copies() == {"follower", "val0"}


def test_F8_validators_that_reach_only_one_other_return_receipts(devnet: Devnet) -> None:
    break_links(devnet, "val3", ["val0", "val1", "full0"])
    assert_receipts_from(devnet, "val3")
    break_links(devnet, "val0", ["val1"])
    assert_receipts_from(devnet, *devnet.validators)


def test_F9_validator_whose_only_peer_is_its_follower_returns_receipts(devnet: Devnet) -> None:
    break_links(devnet, "val3", ["val0", "val1", "val2"])
    assert_receipts_from(devnet, "val3", "val3")


@pytest.mark.release
def test_quorum_that_needs_a_slow_link_serves_every_node_at_the_pace_of_that_link() -> None:
    with Devnet(time="virtual", seed=1) as devnet, Checker(devnet, rate=2) as checker:
        devnet.delay("val0", 1_200, to="val1")
        devnet.delay("val1", 1_200, to="val0")
        checker.wait_for_service()
        devnet.kill("val3")
    assert any("kill val3" in claim for claim in devnet.checked)
    assert any("slow link" in claim for claim in devnet.exceptions)
