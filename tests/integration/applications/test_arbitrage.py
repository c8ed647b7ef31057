"""`sequencer example arbitrage` on a devnet with EVM chains."""

from __future__ import annotations

import pytest

from tests.support.devnet import DevnetProcess

pytestmark = pytest.mark.slow


def test_only_separate_swaps_strand_a_leg_and_the_example_can_be_repeated(devnet: DevnetProcess) -> None:
    result = devnet.run_json("example", "arbitrage")
    assert result["passed"]
    separate, aborted, committed = result["separate"], result["aborted"], result["committed"]
    assert [item["outcome"] for item in separate["items"]] == ["COMMIT", "ABORT"]
    assert int(separate["dollars"]) < 0 < int(separate["gold"])
    assert (aborted["dollars"], aborted["gold"]) == ("0", "0")
    assert "Pool: insufficient output" in aborted["items"][0]["error"]
    assert int(committed["dollars"]) > 0 == int(committed["gold"])

    again = devnet.run("example", "arbitrage")
    assert again.returncode == 0, again.stdout + again.stderr
