"""A node acknowledges a transaction only after its write, and reports no result that a crash can take back (O5)."""

import errno
import os
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from examples.mixed import KEY
from sequencer.api.errors import ErrorCode
from sequencer.node.rpc.eth.gateway.payer import Payer
from sequencer.node.rpc.eth.sources.local import LocalSource
from sequencer.node.runtime import group_commit, transaction_journal
from sequencer.node.runtime.group_commit import GroupCommit
from sequencer.node.runtime.transaction_journal import GATEWAY_JOURNAL_FILE
from sequencer.node.store.disk import AppendFile
from sequencer.node.store.interface import StoreEffect
from sequencer.node.store.node_store import JOURNAL_FILE, NodeStore
from sequencer.protocol.errors import StoreError
from sequencer.protocol.ethereum.state import EvmAccount
from sequencer.protocol.host.effects import Effect, PersistBatch, PersistBlock
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import BundleBuilder, sign_bundle
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.sdk.evm import Call, EvmClient
from tests.support.homes import Homes
from tests.support.waiting import sleep_between_polls, wait_until

SECONDS = 60


class Writes:
    """Makes the store's writes fail or hang, and watches the batches that wait for them."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.fails: Callable[[StoreEffect], bool] = lambda effect: False
        self.hangs: Callable[[StoreEffect], bool] = lambda effect: False
        self.is_hanging = False
        self.resumed = threading.Event()
        self.batched = b""
        """The payloads of all batches, whether they have been written or not."""
        original_perform = NodeStore.perform
        original_submit = GroupCommit.submit

        def perform(store: NodeStore, effects: Sequence[StoreEffect]) -> None:
            if any(map(self.fails, effects)):
                raise StoreError("no space left on device")
            if any(map(self.hangs, effects)):
                self.is_hanging = True
                assert self.resumed.wait(SECONDS)
            original_perform(store, effects)

        def submit(commit: GroupCommit, effects: Iterable[Effect]) -> None:
            listed = list(effects)
            self.batched += b"".join(effect.batch.payload for effect in listed if isinstance(effect, PersistBatch))
            original_submit(commit, listed)

        monkeypatch.setattr(NodeStore, "perform", perform)
        monkeypatch.setattr(GroupCommit, "submit", submit)
        monkeypatch.setattr(group_commit, "FAST_WRITE_SECONDS", 0)  # A write must not hang on the event loop.


@pytest.fixture
def writes(monkeypatch: pytest.MonkeyPatch) -> Iterator[Writes]:
    writes = Writes(monkeypatch)
    yield writes
    writes.resumed.set()


@pytest.fixture
async def homes(nursery: trio.Nursery, tmp_path: Path, writes: Writes, monkeypatch: pytest.MonkeyPatch) -> Homes:
    """A validator on loopback, because these tests fail and block the real writer thread of its store."""
    monkeypatch.setattr(transaction_journal, "ROTATION_SECONDS", 0.02)
    monkeypatch.setattr(group_commit, "FAILURE_GRACE_SECONDS", 1)  # A busy machine must still deliver the errors.
    homes = Homes(tmp_path, nursery, ("val0",), rollups="alpha,left:evm:executors=1")
    await homes.start()
    return homes


def sign_payment(homes: Homes, sequence: int) -> SignedBundle:
    alice = homes.accounts["alice"]
    builder = BundleBuilder(homes.genesis).add_payment(alice, homes.accounts["bob"].address, 1)
    return sign_bundle(builder.build(alice, sequence, 0, valid_until=2**62), [alice])


async def call(homes: Homes, method: str, params: Any, *, node: str = "val0", path: str = "") -> Any:
    """Return a result or an error code, without retrying."""
    async with homes.client(node) as client:
        try:
            return await client.endpoint.call(method, params, path)
        except ResponseError as error:
            return error.code


async def send(homes: Homes, sequence: int) -> object:
    """Send a payment, and return its status or the error code."""
    item = sign_payment(homes, sequence).item_bytes
    answer = await call(homes, "seq_sendTransaction", {"transaction": {"item": "0x" + item.hex()}})
    return answer["status"] if isinstance(answer, dict) else answer


async def send_until_stopped(homes: Homes, sequence: int) -> None:
    with suppress(UnreachableError):
        await send(homes, sequence)


async def check_held_payment_runs_after_restart(homes: Homes) -> None:
    """Start the node and fill the gap in front of the payment with sequence number 1, which is not sent again."""
    await homes.start()
    await send(homes, 0)
    async with homes.client("val0") as client:
        assert (await client.wait_for_final(sign_payment(homes, 1).id, 20)).status is Status.COMMIT


async def wait_for_failure(homes: Homes, name: str = "val0") -> None:
    with trio.fail_after(SECONDS):
        await homes.nodes[name].wait()
    assert isinstance(homes.nodes[name].failure, StoreError)


def fail_once(monkeypatch: pytest.MonkeyPatch, file_name: str, fault: str) -> None:
    """Make the next append to a file fail: because the disk is `full`, after a `torn` write, or in its `sync`."""
    operation = "sync" if fault == "sync" else "write"
    original = getattr(AppendFile, operation)

    def fail(file: AppendFile, *data: bytes) -> None:
        if file.path.name != file_name:
            original(file, *data)
            return
        monkeypatch.setattr(AppendFile, operation, original)
        if fault == "torn":
            original(file, data[0][:9])
        raise StoreError(os.strerror(errno.EIO if fault == "sync" else errno.ENOSPC))

    monkeypatch.setattr(AppendFile, operation, fail)


@pytest.mark.parametrize("fault", ["full", "sync", "torn"])
async def test_O5_failed_append_ends_the_acknowledgements_and_keeps_the_earlier_ones(
    homes: Homes, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    assert await send(homes, 1) == "held"
    fail_once(monkeypatch, JOURNAL_FILE, fault)
    assert await send(homes, 2) == ErrorCode.UNAVAILABLE
    with suppress(UnreachableError):
        assert await send(homes, 3) == ErrorCode.UNAVAILABLE  # The disk works again.
    await wait_for_failure(homes)
    await check_held_payment_runs_after_restart(homes)


async def test_O5_held_transaction_survives_the_failed_write_of_its_batch(homes: Homes, writes: Writes) -> None:
    assert await send(homes, 1) == "held"
    writes.fails = lambda effect: isinstance(effect, PersistBatch)
    assert await send(homes, 0) == ErrorCode.UNAVAILABLE
    await wait_for_failure(homes)
    writes.fails = lambda effect: False
    await check_held_payment_runs_after_restart(homes)


@pytest.mark.parametrize("is_killed", [False, True], ids=["stopped", "killed"])
async def test_O5_held_transaction_survives_while_its_batch_waits_for_a_slow_disk(
    homes: Homes, nursery: trio.Nursery, writes: Writes, is_killed: bool
) -> None:
    assert await send(homes, 1) == "held"
    writes.hangs = lambda effect: True
    await wait_until(lambda: writes.is_hanging)
    nursery.start_soon(send_until_stopped, homes, 0)
    held = sign_payment(homes, 1).item_bytes
    await wait_until(lambda: held in writes.batched)
    journal = homes.get_home("val0") / JOURNAL_FILE
    with trio.move_on_after(5 * transaction_journal.ROTATION_SECONDS) as watching:
        await wait_until(lambda: held not in journal.read_bytes())
    assert watching.cancelled_caught, "a rotation dropped the transaction before its batch was written"
    before_stop = journal.read_bytes()

    homes.nodes["val0"].kill()
    await wait_all_tasks_blocked()
    writes.resumed.set()
    await homes.kill()
    if is_killed:
        journal.write_bytes(before_stop)
    await check_held_payment_runs_after_restart(homes)


async def test_query_waits_until_the_block_that_it_reports_is_on_disk(homes: Homes, writes: Writes) -> None:
    params = {"address": "0x" + homes.accounts["alice"].address.hex()}
    writes.hangs = lambda effect: isinstance(effect, PersistBlock) and bool(effect.block.batches)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(send, homes, 0)
        await wait_until(lambda: writes.is_hanging)
        with trio.move_on_after(0.3) as waiting:
            await call(homes, "seq_getAccount", params)
        status = await call(homes, "seq_status", {})
        writes.resumed.set()
    assert waiting.cancelled_caught
    account = await call(homes, "seq_getAccount", params)
    assert account["sequences"][0] == 1
    assert account["height"] > status["height"]


async def test_O5_gateway_acknowledges_only_what_it_has_written_and_keeps_it_at_a_raised_price(
    homes: Homes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def call_gateway(method: str, data: bytes) -> Any:
        return await call(homes, method, ["0x" + data.hex()], node="left-0", path="/evm/left")

    async def send_unwritten() -> None:
        assert await call_gateway("eth_sendRawTransaction", unwritten.transactions[0].raw) == ErrorCode.UNAVAILABLE

    await homes.start("left-0")
    async with EvmClient(homes.client("left-0")) as evm:
        written = await evm.sign_transaction(Call("left", bytes(20), key=KEY, gas=100_000, nonce=1))
        unwritten = await evm.sign_transaction(Call("left", bytes(20), key=KEY, gas=100_000, nonce=2))
        await evm.submit(written)
    fail_once(monkeypatch, GATEWAY_JOURNAL_FILE, "full")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(send_unwritten)
        nursery.start_soon(send_unwritten)  # This one must not get "already known".
    await wait_for_failure(homes, "left-0")

    monkeypatch.setattr(Payer, "get_surcharge", lambda payer: 10**18)
    await homes.start("left-0")
    with trio.fail_after(20):
        while await call_gateway("eth_getTransactionByHash", written.hashes[0]) is None:
            await sleep_between_polls()


async def test_O5_gateway_keeps_a_transaction_that_its_state_refuses_until_it_has_caught_up(
    homes: Homes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a crash, geth can lack the block that funded the sender."""
    was_read = trio.Event()

    async def read_unfunded_account(source: LocalSource, address: bytes) -> EvmAccount:
        was_read.set()
        return EvmAccount()

    await homes.start("left-0")
    async with EvmClient(homes.client("left-0")) as evm:
        held = await evm.sign_transaction(Call("left", bytes(20), key=KEY, gas=100_000, nonce=1))
        await evm.submit(held)
    await homes.kill("left-0")

    with trio.fail_after(60):
        with monkeypatch.context() as patch:
            patch.setattr(LocalSource, "read_account", read_unfunded_account)
            await homes.start("left-0")
            await was_read.wait()
        parameters = ["0x" + held.hashes[0].hex()]
        while await call(homes, "eth_getTransactionByHash", parameters, node="left-0", path="/evm/left") is None:
            await sleep_between_polls()
