"""`sequencer load` reads the markers of one bundle from several nodes, which need not have the same height."""

from __future__ import annotations

import pytest
import trio

from sequencer.sdk import Client
from sequencer.testing import Devnet
from sequencer.testing.load.mixed import read_markers

pytestmark = pytest.mark.release


def test_markers_are_read_although_the_executor_lags_behind_the_validator() -> None:
    async def read(urls: list[str], min_height: int) -> list[bool]:
        async with Client(urls) as client:
            return await read_markers(client, [("alpha", "kv/key"), ("gamma", "kv/key")], min_height)

    with Devnet(1, time="virtual", seed=1, strict=False) as devnet:
        devnet.delay("val0", 1_500)
        height = devnet.get_height("val0") + 3
        devnet.wait_for_height(["val0"], height)
        assert devnet.get_height("gamma-0") < height
        assert trio.run(read, devnet.list_urls(), height) == [False, False]
