"""`sequencer example route` and `sequencer example rebalance` on the default devnet."""

from __future__ import annotations

from tests.support.devnet import DevnetProcess


def test_route_example_fills_through_two_pools_and_with_a_solver(devnet: DevnetProcess) -> None:
    result = devnet.run_json("example", "route")
    assert (result["passed"], result["hops"], result["stale"]) == (True, 2, [0, 0])
