"""A queue in the system state (A19, W8)."""

from __future__ import annotations

from dataclasses import dataclass, field

from sequencer_spec.execution.vm import State


@dataclass
class Queue:
    """A queue whose positions count from its first element ever."""

    name: str
    values: list[bytes] = field(default_factory=list)
    head: int = 0

    @property
    def entries(self) -> State:
        state: State = {f"{self.name}/head": self.head, f"{self.name}/tail": self.head + len(self.values)}
        return state | {f"{self.name}/{position}": value for position, value in enumerate(self.values, self.head)}

    def pop(self) -> bytes:
        self.head += 1
        return self.values.pop(0)
