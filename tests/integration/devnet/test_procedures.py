"""The operators' procedures of `sequencer chaos` succeed on nodes with small limits, and its audits look into them."""

from typing import get_args

import pytest

from sequencer.node.limits import LimitName
from sequencer.testing import Devnet
from sequencer.testing.chaos.node_audit import NodeAudit
from sequencer.testing.chaos.procedures import Operator
from sequencer.testing.chaos.reconnection import check_mesh
from sequencer.testing.checker.checker import Checker, ViolationError
from sequencer.testing.devnet.virtual.small_limits import SMALL_LIMITS

pytestmark = pytest.mark.release
SLOW_BLOCKS = ("--param", "pace_ms=600", "--param", "batch_interval_ms=1000")
"""These save CPU time while a procedure waits."""


def test_every_limit_has_small_values() -> None:
    assert {*SMALL_LIMITS, "inline_state_bytes", "pending_effects"} == set(get_args(LimitName))


def test_procedures_have_their_outcomes_on_nodes_with_small_limits() -> None:
    options = ["--epoch-seconds", "2", "--param", "snapshot_interval_heights=10", *SLOW_BLOCKS]
    devnet = Devnet(rollups="feed:data", options=options, time="virtual", seed=1)
    devnet.has_small_limits = True
    with devnet, Checker(devnet, rate=1) as checker:
        operator = Operator(devnet, checker)
        operator.stop_and_start("val0")
        operator.discard_states("val1")
        operator.move("val3")
        checker.heal()
        check_mesh(devnet, checker, attackers=())
        operator.withhold_keys(["val1"])
        operator.restore_backup(["val2"])
        operator.damage_files("val0")
        checker.heal()
        assert "store_damaged" in (devnet.get_home("val0") / "events.jsonl").read_text()
    assert checker.count_events()["rotations"] == 1


@pytest.mark.parametrize(("retained", "expected", "problem"), [(1_000, 2, "did not prune"), (4, 1_000, "must retain")])
def test_node_that_prunes_too_little_or_too_much_fails_the_audit(retained: int, expected: int, problem: str) -> None:
    options = ["--retain", str(retained), "--set", "storage.retain_empty_heights=0"]
    with Devnet(validators=1, rollups="feed:data", options=options, time="virtual", seed=1) as devnet:
        checker = Checker(devnet, rate=1, recovery_seconds=1)
        audit = NodeAudit(devnet, checker, retain_heights=expected)
        with pytest.raises(ViolationError, match=problem), checker:  # noqa: PT012
            audit.run()
            devnet.wait_for_height(["val0"], devnet.get_height("val0") + 12)
            audit.run()
