"""A gateway numbers concurrent wrappers without gaps, and does not wait for the disk between them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from unittest.mock import Mock

import trio
from trio.testing import MockClock

from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.rpc.eth.gateway.payer import Payer
from sequencer.protocol.codec import decode
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import Digest
from tests.support.core.geth_rollup import GENESIS, Network, make


async def test_A39c_wrappers_on_one_nonce_key_are_consecutive_despite_a_refusal(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    submitted: list[int] = []
    admitted: list[Digest] = []

    async def submit_to_a_stuck_disk(items: Sequence[bytes]) -> None:
        bundle = decode(items[0], SignedBundle, "item").bundle
        submitted.append(bundle.sequence)
        await trio.sleep(0.1)
        if len(submitted) == 2:
            raise UnavailableError("the mempool is full")
        admitted.append(bundle.id)
        await trio.sleep_forever()

    state = Mock(height=1, time_ms=0, describe_prices=dict)
    node = Mock(amended_genesis=GENESIS, submit_items=submit_to_a_stuck_disk, get_executed_state=lambda: state)
    backend = Mock(is_undecided=admitted.__contains__, get_pending_sequence=lambda payer, key: len(admitted))
    payer = Payer(node, backend, Mock(public_key=bytes(32), sign=lambda message: bytes(64)), min_tips={})
    legs = Network().bundle(make()).bundle.legs

    async def send() -> None:
        with suppress(UnavailableError):
            await payer.send(legs, nonce_key=1)

    for _ in range(4):
        nursery.start_soon(send)
    await trio.sleep(1)
    assert submitted == [0, 1, 1, 2]
