"""What the pytest plug-in tells the devnets of its process. This imports neither pytest nor a devnet."""

from dataclasses import dataclass, field
from typing import NamedTuple

SEEDS_VARIABLE = "SEQUENCER_SEEDS"
FAULTS_VARIABLE = "SEQUENCER_FAULTS"


class StartedTest(NamedTuple):
    """A test that this process has begun to run."""

    argument: str
    """The argument that selects it in the directory in which pytest was started."""
    seed: int | None
    """Its seed, if it runs once for each of `$SEQUENCER_SEEDS`."""


@dataclass(slots=True)
class PytestSession:
    """The tests of this process so far, of which the last one is running. A script has none."""

    tests: list[StartedTest] = field(default_factory=list)
    has_xdist: bool = False
    has_read_faults: bool = False
    """Whether a test has read the file in `$SEQUENCER_FAULTS`."""


SESSION = PytestSession()
