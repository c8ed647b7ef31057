"""With `rpc_loss`, a node carries out its clients' calls without answering, but still answers the test tools."""

import pytest
import trio

from sequencer import sdk
from sequencer.api.stream import BLOCKS_PATH, BlockMessage
from sequencer.sdk.connection.transport import Endpoint
from sequencer.testing import Checker, Devnet, wait_until


@pytest.mark.parametrize("time", ["virtual", pytest.param("real", marks=pytest.mark.release)])
def test_call_takes_effect_although_its_answer_is_lost(time):
    async def send():
        async with Endpoint(devnet.get_url("val0")) as node:
            await node.call("seq_sendTransactions", {"transactions": [{"item": item.item_bytes}]})

    def has_committed():
        return devnet.call("val0", "seq_getTransactionReceipt", id=f"0x{item.id.hex()}")["status"] == "committed"

    with Devnet(1, "alpha", time=time, seed=1 if time == "virtual" else None) as devnet, devnet.client() as client:
        alice = sdk.Account(next(entry.seed for entry in client.get_dev_accounts() if entry.name == "alice"))
        builder = sdk.BundleBuilder(client.genesis).add_leg("alpha", alice, [sdk.operation("set", "kv/paid", 1)])
        item = sdk.sign_bundle(builder.build(alice, 0, 0), [alice])
        devnet.rpc_loss("val0", 1)
        with pytest.raises(sdk.UnreachableError) as raised:
            trio.run(send)
        assert sdk.may_have_been_processed(raised.value)
        wait_until(has_committed, 60, "the commit")
        devnet.rpc_loss("val0", 0)
        assert client.send_and_wait(item).status is sdk.Status.COMMIT


def test_websocket_is_closed_in_place_of_a_message():
    async def read_block():
        async with Endpoint(devnet.get_url("val0")) as node, await node.connect(f"{BLOCKS_PATH}?from=1") as feed:
            await feed.receive(BlockMessage)

    with Devnet(1, "alpha", time="virtual", seed=1) as devnet:
        trio.run(read_block)
        devnet.rpc_loss("val0", 1)
        with pytest.raises(sdk.UnreachableError):
            trio.run(read_block)


@pytest.mark.release
def test_checker_and_devnet_are_served_while_all_other_answers_are_lost():
    options = ["--epoch-seconds", "5"]
    with Devnet(1, "alpha,beta", options=options, time="virtual", seed=1) as devnet, Checker(devnet) as checker:
        devnet.rpc_loss("val0", 1)
        checker.wait_for_commits()
        devnet.rotate_keys("val0")
        assert [fault["kind"] for fault in devnet.faults] == ["rpc_loss"]
    assert "commits and RPC answers during rpc_loss val0 fraction=1" in devnet.checked
