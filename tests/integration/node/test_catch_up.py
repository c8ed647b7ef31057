"""A node with a slow link or processor downloads the blocks that it has missed only once (R2c)."""

import random
import time
from collections.abc import Callable

import pytest

from p2p.network import MessageArrived, NetworkEvent
from sequencer import sdk
from sequencer.node.peers.router import MessageRouter
from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.virtual.scheduler import MACHINE

MANY_BUNDLES = 160
"""They fill three responses of block sync."""
FEW_BUNDLES = 24
"""They fill so few blocks that a validator fetches their batches instead (L6)."""
BUNDLES_PER_BLOCK = 8
BUNDLE_BYTES = 60_000


def publish(devnet: Devnet, count: int) -> None:
    """Fill the chain with `count` bundles of data."""
    generator = random.Random(1)
    with sdk.SyncClient(devnet.get_url("val0")) as client:
        genesis = client.fetch_genesis()
        account = next(sdk.Account(each.seed) for each in client.get_dev_accounts() if each.name == "load0")
        for first in range(0, count, BUNDLES_PER_BLOCK):
            bundles = []
            for sequence in range(first, first + BUNDLES_PER_BLOCK):
                builder = sdk.BundleBuilder(genesis).add_data("feed", account, [generator.randbytes(BUNDLE_BYTES)])
                bundles.append(sdk.sign_bundle(builder.build(account, sequence, valid_from=0), [account]))
            client.send_many(bundles)
            client.wait_for_final(bundles[-1].id)


def record_message_sizes(node: str, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a list that gains the size of each message that a node receives."""
    sizes: list[int] = []
    on_event = MessageRouter.on_event

    def record(router: MessageRouter, event: NetworkEvent) -> None:
        machine = MACHINE.get()
        if machine is not None and machine.name == node and isinstance(event, MessageArrived):
            sizes.append(len(event.payload))
        on_event(router, event)

    monkeypatch.setattr(MessageRouter, "on_event", record)
    return sizes


@pytest.mark.parametrize(
    ("node", "bundles", "slow_down", "amount"),
    [
        ("gamma-0", MANY_BUNDLES, Devnet.bandwidth, 1_250_000),
        pytest.param("gamma-0", MANY_BUNDLES, Devnet.cpu_cost, 20, marks=pytest.mark.release),
        pytest.param("val3", MANY_BUNDLES, Devnet.bandwidth, 1_250_000, marks=pytest.mark.release),
        ("val3", FEW_BUNDLES, Devnet.bandwidth, 600_000),
    ],
)
def test_R2c_slow_node_downloads_little_more_than_it_has_missed(
    node: str, bundles: int, slow_down: Callable[[Devnet, str, int], None], amount: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Devnet(rollups="feed:data,gamma:transfer:executors=1", time="virtual", seed=1) as devnet:
        for validator in devnet.validators:
            devnet.delay(validator, milliseconds=100)
        devnet.kill(node)
        publish(devnet, bundles)
        sizes = record_message_sizes(node, monkeypatch)
        slow_down(devnet, node, amount)
        devnet.restart(node)
        devnet.wait_for_height([node], devnet.get_height("val0"), 60)
        devnet.wait_for_height([node], devnet.get_height("val0") + 4, 60)  # Copies would arrive meanwhile.
        missed_bytes = bundles * BUNDLE_BYTES
        assert missed_bytes <= sum(sizes) <= 1.3 * missed_bytes


@pytest.mark.parametrize(
    ("burst", "per_second", "link"),
    [pytest.param(0, 5, 500_000, marks=pytest.mark.release), (25, 2, 300_000)],
    ids=["steady", "burst"],
)
def test_R2c_follower_whose_link_is_mostly_in_use_keeps_up_with_few_copies(
    burst: int, per_second: int, link: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The chain fills about half of the link, so a copy of each response would keep the node behind."""
    count = 80
    generator = random.Random(1)
    with Devnet(rollups="feed:data", full_nodes=1, time="virtual", seed=1) as devnet, devnet.client() as client:
        genesis = client.fetch_genesis()
        account = next(sdk.Account(each.seed) for each in client.get_dev_accounts() if each.name == "load0")
        for node in devnet.nodes:
            devnet.delay(node, milliseconds=100)
        devnet.bandwidth("full0", link)
        sizes = record_message_sizes("full0", monkeypatch)
        started = time.monotonic()
        for sequence in range(count):
            builder = sdk.BundleBuilder(genesis).add_data("feed", account, [generator.randbytes(BUNDLE_BYTES)])
            client.send(sdk.sign_bundle(builder.build(account, sequence, valid_from=0), [account]))
            wait_until_time(started + (sequence + 1 - burst) / per_second)
        assert devnet.get_height("full0") >= devnet.get_height("val0") - 6
        devnet.wait_for_height(["full0"], devnet.get_height("val0") + 8, 60)
    # The node cannot foresee the size of the burst, so a comparison can copy it once.
    assert count * BUNDLE_BYTES <= sum(sizes) <= 1.3 * (count + burst) * BUNDLE_BYTES


def wait_until_time(seconds: float) -> None:
    wait_until(lambda: time.monotonic() >= seconds, 10, "the next bundle's turn")
