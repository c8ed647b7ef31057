"""`sequencer example arbitrage` on a devnet with EVM chains."""

import pytest

from sequencer.testing import Devnet
from tests.support.devnet import run_cli, run_json

pytestmark = pytest.mark.release


def test_only_separate_swaps_strand_a_leg_and_the_example_can_be_repeated(virtual_devnet: Devnet) -> None:
    result = run_json(virtual_devnet, "example", "arbitrage")
    assert result["passed"]
    separate = result["separate"]
    aborted = result["aborted"]
    committed = result["committed"]
    assert [item["outcome"] for item in separate["items"]] == ["COMMIT", "ABORT"]
    assert int(separate["dollars"]) < 0 < int(separate["gold"])
    assert (aborted["dollars"], aborted["gold"]) == ("0", "0")
    assert "Pool: insufficient output" in aborted["items"][0]["error"]
    assert int(committed["dollars"]) > 0 == int(committed["gold"])

    again = run_cli(virtual_devnet, "example", "arbitrage")
    assert again.returncode == 0, again.stdout + again.stderr
