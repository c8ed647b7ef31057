"""Select messages between the nodes of a virtual devnet, and keep them from their receivers."""

import time
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Literal, Protocol, Self, TypeAlias, TypedDict

from sequencer.protocol.display import readable
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.fault_types import Fault
from sequencer.testing.interrupts import describe_error
from sequencer.testing.messages import CONSENSUS_KINDS, KINDS, MAX_BYTES, MAX_MESSAGES, Message

POLL_SECONDS = 0.001
"""One tick of virtual time, so that a script can act before the nodes take their next step."""

Predicate: TypeAlias = Callable[[Message, str], bool]


class Criteria(TypedDict, total=False):
    """The keyword arguments with which `Devnet.hold`, `Devnet.drop` and `Devnet.list_messages` select messages."""

    sender: str | Sequence[str]
    receiver: str | Sequence[str]
    epoch: int
    view: int


@dataclass(frozen=True, slots=True)
class Selection:
    """Validated criteria, of which a message must meet all. An empty one matches every message."""

    kinds: tuple[str, ...]
    senders: tuple[str, ...]
    receivers: tuple[str, ...]
    epoch: int | None
    view: int | None

    @classmethod
    def parse(cls, kinds: Sequence[str], criteria: Criteria, nodes: Collection[str]) -> Selection:
        """Return the selection for a script's arguments, or raise `DevnetError`."""
        _parse_names("criteria", list(criteria), Criteria.__annotations__)
        if any(map(callable, kinds)):
            raise DevnetError("kinds: expected names such as 'finalize'; pass a function as `where`", "usage")
        kinds_without_view = [kind for kind in kinds if kind not in CONSENSUS_KINDS]
        for name, value in criteria.items():
            if name in ("epoch", "view") and type(value) is not int:
                raise DevnetError(f"{name}: expected one integer, got {value!r}", "usage")
            if name in ("sender", "receiver") and not value:
                raise DevnetError(f"{name}: name at least one node, or omit the argument to select all", "usage")
            if name in ("epoch", "view") and kinds_without_view:
                problem = f"only {', '.join(CONSENSUS_KINDS)} have one, unlike {kinds_without_view[0]}"
                raise DevnetError(f"{name}: {problem}", "usage")
        return cls(
            kinds=_parse_names("kinds", kinds, KINDS),
            senders=_parse_names("sender", criteria.get("sender", ()), nodes),
            receivers=_parse_names("receiver", criteria.get("receiver", ()), nodes),
            epoch=criteria.get("epoch"),
            view=criteria.get("view"),
        )

    def matches(self, message: Message, receivers: Iterable[str]) -> bool:
        """Return whether a message is selected on its way to one of these receivers."""
        return (
            (not self.kinds or any(map(message.has_kind, self.kinds)))
            and (not self.senders or message.sender in self.senders)
            and (not self.receivers or any(receiver in self.receivers for receiver in receivers))
            and self.epoch in (None, message.epoch)
            and self.view in (None, message.view)
        )

    def describe(self) -> str:
        """Return a phrase such as "notarize from val0 in view 7"."""
        words = [",".join(self.kinds) or "messages"]
        if self.senders:
            words.append(f"from {','.join(self.senders)}")
        if self.receivers:
            words.append(f"to {','.join(self.receivers)}")
        if self.view is not None:
            words.append(f"in view {self.view}")
        if self.epoch is not None:
            words.append(f"in epoch {self.epoch}")
        return " ".join(words)


def _parse_names(field: str, value: object, choices: Collection[str]) -> tuple[str, ...]:
    names = tuple(value) if isinstance(value, Iterable) and not isinstance(value, str) else (value,)
    for name in names:
        if not isinstance(name, str) or name not in choices:
            raise DevnetError(f"{field}: {name!r} is unknown; choose from {', '.join(choices)}", "usage")
    return tuple(choice for choice in choices if choice in names)  # A set would have no repeatable order.


class Delivery(Protocol):
    """One message on its way to one receiver."""

    message: Message
    receiver: str
    size: int

    def complete(self) -> None:
        """Pass the message on, unless its connection has closed meanwhile."""

    def reconnect(self) -> None:
        """Close the connection that has lost the message, so that both nodes notice the loss. Gossip needs none."""


@readable("count", "entry")
class MessageFault:
    """A fault of `Devnet.hold` or `Devnet.drop`. As a context manager, it lasts until the end of the block."""

    def __init__(
        self,
        kind: Literal["hold", "drop"],
        *,
        selection: Selection,
        where: Predicate | None,
        nodes: Sequence[str],
        on_release: Callable[[MessageFault], None],
        diagnose: Callable[[Exception], object],
    ) -> None:
        if where is not None and not callable(where):
            raise DevnetError(f"where: expected a function of a message and its receiver, got {where!r}", "usage")
        self.count = 0
        """How often it has kept a message from a receiver."""
        self.is_active = True
        self.error: str | None = None
        """Set if `where` has raised an exception."""
        self._selection = selection
        self._where = where
        self._on_release = on_release
        self._diagnose = diagnose
        self._first: Message | None = None
        self._held: list[Delivery] = []
        self._held_bytes = 0
        self._lost: dict[tuple[str, str, str], Delivery] = {}
        """The last lost message of each kind on each link."""
        # To the other nodes, the missing messages look like a fault of all senders, and also like one of all receivers.
        affected = min(selection.senders or nodes, selection.receivers or nodes, key=len)
        description = selection.describe() if where is None else f"some {selection.describe()}"
        self.entry = Fault(kind, tuple(affected), messages=description)
        """Its entry in the devnet's list of faults."""

    def __str__(self) -> str:
        return f"{self.entry.kind} {self.entry.messages}"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, Exception):
            self._diagnose(error)  # The report must show the nodes while the messages are still missing.
        self.release()

    def wait_for_message(self, max_seconds: float = 60.0) -> Message:
        """Wait until the fault has kept a message from a receiver, and return the first such message.

        Raises:
            TimeoutError: No message has matched in time.
            DevnetError: `where` has raised an exception.
        """
        deadline = time.monotonic() + max_seconds
        while self._first is None:
            if self.error is not None:
                raise DevnetError(self.error, "crashed")
            if time.monotonic() > deadline:
                raise TimeoutError(f"timed out after {max_seconds} s waiting for a message for the fault {self}")
            time.sleep(POLL_SECONDS)
        return self._first

    def release(self) -> None:
        """End the fault, and deliver the messages that it holds in their order. A second call does nothing."""
        if not self.is_active:
            return
        self.is_active = False
        self._on_release(self)
        for delivery in self._held:
            delivery.complete()
        for delivery in self._lost.values():
            delivery.reconnect()
        self._held.clear()
        self._lost.clear()

    def drop(self) -> None:
        """End the fault, and lose the messages that it holds."""
        for delivery in self._held:
            self._lose(delivery)
        self._held.clear()
        self.release()

    def intercept(self, delivery: Delivery) -> bool:
        """Hold or lose a message if the fault selects it, and return whether it does. Only the devnet calls this."""
        if not self._selects(delivery):
            return False
        self.count += 1
        self._first = self._first or delivery.message
        has_room = len(self._held) < MAX_MESSAGES and self._held_bytes < MAX_BYTES
        if self.entry.kind == "hold" and has_room:
            self._held.append(delivery)
            self._held_bytes += delivery.size
        else:
            self._lose(delivery)
        return True

    def _selects(self, delivery: Delivery) -> bool:
        if not self.is_active or not self._selection.matches(delivery.message, [delivery.receiver]):
            return False
        try:
            return self._where is None or self._where(delivery.message, delivery.receiver)
        except Exception as error:  # noqa: BLE001  # It runs in the receiver's task, which must not crash for it.
            self.error = self.error or f"`where(message, receiver)` of the fault {self} raised {describe_error(error)}"
            return False

    def _lose(self, delivery: Delivery) -> None:
        self._lost[delivery.message.sender, delivery.receiver, delivery.message.kind] = delivery
