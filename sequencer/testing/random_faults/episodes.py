"""The parts of a drawn schedule, and the steps that perform them."""

from collections.abc import Sequence
from dataclasses import dataclass

from sequencer.testing.random_faults.fault_list import HEAL, Call, Step


@dataclass(frozen=True, slots=True)
class ScheduledFault:
    """A fault and the calls that inject it."""

    kind: str
    steps: tuple[Call, ...]
    undo_steps: tuple[Call, ...] = ()
    """The calls that come just before the episode's `heal`."""
    lead_seconds: float = 0.0
    """The time between its steps and those of the episode's next fault."""

    def __str__(self) -> str:
        return "; ".join(map(str, self.steps))


@dataclass(frozen=True, slots=True)
class Episode:
    """Faults that begin `start` seconds into the run, and are healed after `seconds`."""

    start: float
    seconds: float
    faults: tuple[ScheduledFault, ...]


def list_steps(episodes: Sequence[Episode]) -> list[Step]:
    """Return the calls of a schedule with their times, as a `FaultRunner` takes them."""
    steps = []
    for episode in episodes:
        seconds = episode.start
        for fault in episode.faults:
            steps += [Step(seconds, call, kind="" if index else fault.kind) for index, call in enumerate(fault.steps)]
            seconds = round(seconds + fault.lead_seconds, 1)
        endings = [*(call for fault in episode.faults for call in fault.undo_steps), Call(HEAL)]
        steps += [Step(round(seconds + episode.seconds, 1), call) for call in endings]
    return steps
