"""A fault has the same name in the simulator and on a devnet."""

import pytest

from sequencer.testing.devnet.api import Devnet
from sequencer.testing.simulation.faults.plan import CATALOGUE

SHARED = ("power_cut", "pause", "partition", "delay", "clock_skew", "disk_errors", "stall_writes")
ONLY_SIMULATED = {
    "lost_fsync",
    "vote_log_corruption",
    "empty_disk",
    "bit_rot",
    "clock_jump",
    "clock_drift",
    "reorder",
    "connection_loss",
    "duplicate",
    "spare_cpu",
    "lasting_link_loss",
    "lasting_executor_link_loss",
}
"""The faults for which `Devnet` has no method."""


@pytest.mark.parametrize("name", SHARED)
def test_shared_fault_is_a_simulated_kind_and_a_method_of_devnet(name: str) -> None:
    assert name in CATALOGUE
    assert hasattr(Devnet, name)


def test_simulated_kind_is_named_after_a_method_unless_devnet_lacks_the_fault() -> None:
    others = {name for name in CATALOGUE if not name.removeprefix("lasting_").startswith(SHARED)}
    assert others == ONLY_SIMULATED
    assert others.isdisjoint(dir(Devnet))
