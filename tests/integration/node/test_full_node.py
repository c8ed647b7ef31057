"""Full nodes following validators, switching between them and relaying transactions."""

from dataclasses import replace
from pathlib import Path

import pytest
import trio

from p2p.libp2p_network import Libp2pNetwork
from p2p.network import NetworkConfig
from p2p.protocols import StreamName
from sequencer.protocol.host.peer_messages import SyncResponse, decode_open_message, encode_message
from sequencer.protocol.items.outcome import Status
from sequencer.replica.sync import servers
from sequencer.testing import Devnet
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import NAMES, Homes
from tests.support.node_calls import get_commitments, get_height, read_log, wait_for_height
from tests.support.transfers import get_bobs_gold, pay_bob
from tests.support.waiting import sleep_between_polls

FULL = "full0"

virtual_devnet = pytest.mark.devnet(rollups="alpha", full_nodes=1, profile="public", time="virtual", seed=1)


class BlockForger:
    """Alters the timestamp of the last block in each response that val0 sends to followers."""

    def __init__(self) -> None:
        self.forged_count = 0

    def make_network(self, config: NetworkConfig) -> Libp2pNetwork:
        network = Libp2pNetwork(config)
        if config.name == "val0":
            self._send = network.send
            network.send = self.send  # type: ignore[method-assign]  # intercepts responses
        return network

    def send(self, name: str, stream: StreamName, payload: bytes) -> bool:
        message = decode_open_message(payload) if stream == "open" else None
        if isinstance(message, SyncResponse) and message.blocks:
            self.forged_count += 1
            last = message.blocks[-1]
            forged = replace(last, header=replace(last.header, time_ms=last.header.time_ms + 1))
            payload = encode_message(replace(message, blocks=(*message.blocks[:-1], forged)))
        return self._send(name, stream, payload)


@virtual_devnet(validators=2)
def test_transfer_sent_to_a_full_node_is_finalized(devnet: Devnet) -> None:
    receipt = pay_bob(devnet, FULL, 100)
    assert receipt.status is Status.COMMIT
    devnet.wait_for_height(devnet.nodes, receipt.height)
    assert {get_bobs_gold(devnet, name) for name in devnet.nodes} == {1_000_100}
    assert devnet.get_commitment(FULL, receipt.height) == devnet.get_commitment("val0", receipt.height)
    status = devnet.call(FULL, "seq_status")
    assert (status["role"], status["alarm"], status["peers"]) == ("full", None, 2)
    assert count(devnet, FULL, "gossip_items_published") >= 1


@virtual_devnet(validators=1)
def test_restarted_full_node_catches_up(devnet: Devnet) -> None:
    devnet.wait_for_height([FULL], pay_bob(devnet, "val0", 5).height)
    devnet.kill(FULL)
    height = pay_bob(devnet, "val0", 6).height
    devnet.restart(FULL)
    devnet.wait_for_height([FULL], height)
    assert get_bobs_gold(devnet, FULL) == 1_000_011
    assert devnet.get_commitment(FULL, height) == devnet.get_commitment("val0", height)


@pytest.mark.parametrize("fault", ["partition", "kill"])
@virtual_devnet(validators=4)
def test_full_node_switches_away_from_an_unresponsive_validator(devnet: Devnet, fault: str) -> None:
    devnet.wait_for_height([FULL], 3)
    followed = devnet.call(FULL, "seq_status")["following"]
    height = devnet.get_height(followed)
    if fault == "partition":
        devnet.partition(followed, FULL, one_way=True)
    else:
        devnet.kill(followed)
    devnet.wait_for_height([FULL], height + 5)
    assert devnet.call(FULL, "seq_status")["following"] not in (followed, None)


async def test_full_node_bans_a_validator_that_forges_a_block_and_switches(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    forger = BlockForger()
    monkeypatch.setattr("sequencer.testing.devnet.virtual.node.make_libp2p_network", forger.make_network)
    homes = Homes(tmp_path, world, NAMES[:2])
    await homes.start()
    await homes.start_full_node(FULL)

    await wait_for_height(homes, await get_height(homes, "val1") + 3, FULL)

    assert forger.forged_count == 1
    assert await get_followed(homes) != "val0"
    assert [entry["peer"] for entry in read_log(homes, FULL) if entry["event"] == "peer_banned"] == ["val0"]
    height = await get_height(homes, FULL)
    assert await get_commitments(homes, FULL, height) == await get_commitments(homes, "val1", height)


@virtual_devnet(validators=4)
def test_L6_batches_of_an_oversized_block_are_fetched_separately(
    devnet: Devnet, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(servers, "MAX_RESPONSE_BYTES", 2_000)  # no block with a batch fits
    devnet.wait_for_height([FULL], pay_bob(devnet, "val0", 7).height)
    assert get_bobs_gold(devnet, FULL) == 1_000_007
    assert sum(count(devnet, name, "follower_batches_served") for name in devnet.nodes) >= 1
    assert sum(count(devnet, name, "follower_messages_invalid") for name in devnet.nodes) == 0


def count(devnet: Devnet, name: str, event: str) -> float:
    """Return one of a node's event counters."""
    return sum(value for sample, value in devnet.get_metrics(name).items() if f'event="{event}"' in sample)


async def get_followed(homes: Homes) -> str:
    """Wait until the full node follows a validator, and return that validator's name."""
    async with homes.client(FULL) as client:
        while (followed := (await client.call("seq_status", {}))["following"]) is None:
            await sleep_between_polls()
    return str(followed)


async def test_full_node_without_peers_reports_its_dial_errors(world: World, tmp_path: Path) -> None:
    homes = Homes(tmp_path, world, ("val0",))
    await homes.start_full_node(FULL)
    async with homes.client(FULL) as client:
        with trio.fail_after(10):
            while "val0: " not in (state := (await client.get_status()).sync_state or ""):
                await sleep_between_polls()
    assert "refused" in state
