"""A queue in the system state (A19, W8)."""

from dataclasses import dataclass, field

from sequencer_spec.execution.vm import State


@dataclass
class Queue:
    """A queue of transfers or uploads, whose positions count from its first element ever (A19, W8)."""

    name: str
    values: list[bytes] = field(default_factory=list)
    head: int = 0

    @property
    def entries(self) -> State:
        """The system keys of a queue of transfers or uploads: its head, its tail and its elements (A19, W6)."""
        state: State = {f"{self.name}/head": self.head, f"{self.name}/tail": self.head + len(self.values)}
        return state | {f"{self.name}/{position}": value for position, value in enumerate(self.values, self.head)}

    def pop(self) -> bytes:
        """Remove and return the transfer or upload at the head of the queue (A19, W8)."""
        self.head += 1
        return self.values.pop(0)
