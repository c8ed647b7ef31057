"""The bridge under faults, with real nodes and a real anvil. The tests share one devnet."""

import os
import signal
from collections.abc import Iterator
from contextlib import aclosing, redirect_stdout
from unittest.mock import AsyncMock

import pytest
import trio

from examples.bridge import ONE_ETHER, WAIT_SECONDS, connect, make_devnet
from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.sdk.bridge.client import Bridge
from sequencer.sdk.bridge.transactions import broadcast, wait_for_receipt
from sequencer.sdk.errors import UnreachableError
from sequencer.sdk.evm import EvmClient
from sequencer.testing.devnet.api import Devnet
from tests.support.cli import JsonCli
from tests.support.sending.local_faults import FullDisk
from tests.support.tools import TOOL_PATH, needs_foundry

pytestmark = [needs_foundry, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def devnet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Devnet]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", TOOL_PATH)
        patch.setenv("XDG_RUNTIME_DIR", str(tmp_path_factory.mktemp("bridge")))
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        with make_devnet() as running:
            yield running


@pytest.fixture
def cli(devnet: Devnet, capsys: pytest.CaptureFixture[str]) -> JsonCli:
    return JsonCli(capsys)


@pytest.mark.release
async def test_B7_outage_and_reorganization_neither_stop_ordering_nor_credit_a_deposit(devnet: Devnet) -> None:
    key = derive_key(2)
    victim = bytes(range(20))
    async with connect(devnet, "val0") as bridge:
        l1 = bridge.contract.l1

        async def let_blocks_pass() -> None:
            await trio.to_thread.run_sync(devnet.wait_for_height, ["val0"], devnet.get_height("val0") + 4)

        await l1.call("evm_setIntervalMining", [0])
        await broadcast(l1, sent := await bridge.contract.prepare_deposit(key, 3, victim, 7 * ONE_ETHER))
        await l1.call("evm_mine", [])
        await wait_for_receipt(l1, [sent])
        await let_blocks_pass()
        await l1.call("anvil_reorg", [1, []])
        await l1.call("anvil_dropTransaction", [sent.hash])
        await l1.call("evm_setIntervalMining", [1])

        os.killpg(devnet.ready["l1"]["pid"], signal.SIGSTOP)
        try:
            await let_blocks_pass()
        finally:
            os.killpg(devnet.ready["l1"]["pid"], signal.SIGCONT)

        receipt = await bridge.wait_for_entry(await bridge.deposit(key, "evm-a", victim, ONE_ETHER), WAIT_SECONDS)
        assert await EvmClient(bridge.client).get_balance("evm-a", victim) == ONE_ETHER * WEI_PER_GWEI
        await bridge.client.wait_for_anchored(receipt.bundle_id, WAIT_SECONDS)
        assert (await bridge.client.get_receipt(receipt.bundle_id)).finality == "anchored"
        async with aclosing(bridge.client.follow_final(1)) as blocks:
            async for block in blocks:
                if block.height == receipt.height:
                    assert receipt.bundle_id in [each.item_id for each in block.transactions]
                    break


def test_deposit_and_withdrawal_pass_through_a_faulty_provider(devnet: Devnet, cli: JsonCli) -> None:
    l1 = ("--l1", devnet.ready["l1"]["provider"])
    try:
        devnet.l1_errors(0.05)
        devnet.l1_log_limit(2)
        devnet.l1_loss(1, only="eth_sendRawTransaction")
        assert [fault["kind"] for fault in devnet.faults] == ["l1_errors", "l1_log_limit", "l1_loss"]
        assert cli("bridge", "deposit", "evm-a", "1ether", "--wait", WAIT_SECONDS, *l1)["status"] == "committed"
        devnet.l1_loss(0)
        assert cli("bridge", "withdraw", "evm-a", "1ether", "--wait", WAIT_SECONDS, *l1)["ether"] == "1"
    finally:
        devnet.heal(wait=False)


@pytest.mark.release
@pytest.mark.parametrize("source", [("alpha", "3gwei", "--from", "alice"), ("evm-a", "3gwei")])
def test_repeating_an_interrupted_withdrawal_withdraws_once(
    cli: JsonCli, monkeypatch: pytest.MonkeyPatch, source: tuple[str, ...]
) -> None:
    async def fail(*_: object) -> None:
        raise UnreachableError("down")

    with monkeypatch.context() as patch:
        patch.setattr(Bridge, "wait_until_anchored", fail)
        (sent,) = cli("bridge", "withdraw", *source, code=3)["transactions"]
    result = cli("bridge", "withdraw", *source, "--wait", WAIT_SECONDS)
    assert (result["ether"], result["transactions"][0]) == ("0.000000003", sent)


@pytest.mark.release
def test_repeated_withdrawal_reports_what_was_collected_and_never_that_nothing_is_due(cli: JsonCli) -> None:
    payee = ("--to", f"0x{'77' * 20}", "--wait", str(WAIT_SECONDS))
    words = ["bridge", "withdraw", "alpha", "5gwei", "--from", "alice", *payee]
    with redirect_stdout(FullDisk()):
        assert main(words) == 3
    result = cli(*words)
    assert (result["status"], result["ether"]) == ("paid", "0.000000005")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Bridge, "collect", AsyncMock(side_effect=UnreachableError("down")))
        cli(*words, code=3)
    assert cli("bridge", "withdraw", *payee)["ether"] == "0.000000005"
    assert cli(*words)["status"] == "withdrawn"
