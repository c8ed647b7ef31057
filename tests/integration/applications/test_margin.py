"""`sequencer example margin` on the default devnet."""

from __future__ import annotations

from tests.support.devnet import DevnetProcess


def test_price_move_liquidates_on_both_rollups(devnet: DevnetProcess) -> None:
    result = devnet.run_json("example", "margin")
    assert result["passed"]
    assert result["seized"] == {"evm-a": str(4 * 10**18), "evm-b": str(10 * 10**18)}
