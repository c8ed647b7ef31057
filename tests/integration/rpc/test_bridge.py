"""`seq_bridgeStatus` and the finality of receipts (B3)."""

import pytest
import trio

from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.extensions.inbox import AcceptedCheckpoint, Deposit, Entry, Freeze, encode_inbox_item
from sequencer.protocol.items.item import check_item
from sequencer.sdk.client import Client
from sequencer.sdk.errors import NotFinalError
from tests.integration.rpc.conftest import serve
from tests.support.core.inbox import L1_SENDER, add_l1, make_next_range
from tests.support.rpc_backend import BOB, VALIDATORS, InMemoryBackend, make_genesis, make_transfer


def execute_entries(node: InMemoryBackend, *entries: Entry) -> None:
    inbox_range = make_next_range(node.engine, *entries)
    message = inbox_range.compute_signing_bytes(node.amended_genesis.network_id, 0)
    item = encode_inbox_item(inbox_range, 0, [(each.public_key, each.sign(message)) for each in VALIDATORS])
    node.pending.append((item, check_item(item, node.amended_genesis.item_rules, verify_ed25519)))
    node.advance()


async def test_B3_receipt_is_anchored_once_a_checkpoint_covers_its_decision(nursery: trio.Nursery) -> None:
    node = InMemoryBackend(add_l1(make_genesis()))
    server = await serve(nursery, node)
    bundles = [make_transfer(node.amended_genesis, sequence) for sequence in range(2)]
    for bundle in bundles:
        await node.submit_items((bundle.item_bytes,))
        node.advance()
    async with Client(server.url, node.amended_genesis) as client:
        assert (await client.get_receipt(bundles[0].id)).finality == "certified"
        execute_entries(node, Deposit(L1_SENDER, 1, BOB.public_key, 5), AcceptedCheckpoint(0, 1))
        assert [(await client.get_receipt(each.id)).finality for each in bundles] == ["anchored", "certified"]
        assert (await client.wait_for_anchored(bundles[0].id, 60)).decided_height == 1
        with pytest.raises(NotFinalError):
            await client.wait_for_anchored(bundles[1].id, 0.3)
        execute_entries(node, Freeze())
        with pytest.raises(LocalError, match="frozen"):
            await client.wait_for_anchored(bundles[1].id, 60)
        status = await client.get_bridge_status()
    await server.result("seq_bridgeStatus")
    assert (status.inbox_count, status.ether_deposited, status.anchored_height, status.is_frozen) == (3, 5, 1, True)
