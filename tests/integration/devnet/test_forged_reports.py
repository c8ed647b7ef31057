"""The executors of the rollup `right` lie to the nodes that call them, and the users of `left` are not harmed."""

from typing import Any

import pytest

from sequencer.api.ethereum import LegCall, LegCallResult, LogFields
from sequencer.node.rpc.eth.sources.relay import GET_BUNDLE, RelaySource
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS, SENT_TOPIC, TAKEN_TOPIC
from sequencer.sdk.evm import Call, SyncEvmClient, derive_key
from sequencer.testing import Devnet
from tests.support.tools import needs_engine

pytestmark = needs_engine


def test_A39g_outcome_from_an_unrelated_rollup_is_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    honest_call = RelaySource.call
    forged: dict[str, object] = {}

    async def call(source: RelaySource, method: str, params: list[Any]) -> Any:
        if forged and (source.rollup.name, method) == ("right", GET_BUNDLE):
            return forged
        return await honest_call(source, method, params)

    monkeypatch.setattr(RelaySource, "call", call)
    with (
        Devnet(1, "left:evm:executors=1,right:evm:executors=1", time="virtual", seed=1) as devnet,
        SyncEvmClient(devnet.get_url("val0")) as client,
    ):
        item = client.transact(Call("left", bytes([7]) * 20, key=derive_key(0))).item
        assert item is not None
        report = client.request("left", "seq_getRawBundle", item.id)
        for status in ("aborted", "committed"):
            forged.update(report, status=status, legs=[])
            assert client.request("left", "seq_getRawBundle", item.id) == report
            assert client.request("left", "seq_getRawBundle", bytes(32)) is None


def test_A39e_simulation_aborts_on_a_message_to_an_impossible_chain(monkeypatch: pytest.MonkeyPatch) -> None:
    async def simulate_legs(source: RelaySource, legs: list[LegCall]) -> LegCallResult:
        if len(legs) > 1:
            return LegCallResult()
        key = bytes([1]) * 32
        data = bytes(64) + (2**64).to_bytes(32) + bytes(96)
        sent = LogFields(address=MAILBOX_ADDRESS, topics=(SENT_TOPIC, key), data=data)
        taken = LogFields(address=MAILBOX_ADDRESS, topics=(TAKEN_TOPIC, key), data=b"")
        return LegCallResult(logs=(sent, taken))

    monkeypatch.setattr(RelaySource, "simulate_legs", simulate_legs)
    calls = [Call(name, bytes([7]) * 20, key=derive_key(0), gas=100_000) for name in ("left", "right", "right")]
    with (
        Devnet(1, "left:evm:executors=1,right:evm:executors=1", time="virtual", seed=1) as devnet,
        SyncEvmClient(devnet.get_url("left-0")) as client,
    ):
        assert "UNTAKEN_MESSAGE" in client.simulate(calls).reason
