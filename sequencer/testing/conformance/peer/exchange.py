"""The record of the newest messages, which a failure shows."""

from collections import deque
from enum import Enum

from msgspec import Struct, structs

MAX_LINES = 16
MAX_LINE_LENGTH = 240
MAX_ELEMENTS = 3
SHOWN_BYTES = 4


def describe(value: object) -> str:
    """Abbreviate a message. Signatures are omitted, and bytes and lists are cut short."""
    match value:
        case Struct():
            shown = [
                (name, content) for name, content in structs.asdict(value).items() if not name.startswith("signature")
            ]
            return f"{type(value).__name__}({', '.join(f'{name}={describe(content)}' for name, content in shown)})"
        case bytes():
            return f"0x{value[:SHOWN_BYTES].hex()}{'..' * (len(value) > SHOWN_BYTES)}"
        case tuple() | list():
            return f"[{', '.join(map(describe, value[:MAX_ELEMENTS]))}{', ..' * (len(value) > MAX_ELEMENTS)}]"
        case Enum():
            return value.name
        case _:
            return str(value)


class Exchange:
    """The last events of all scripted peers, oldest first."""

    def __init__(self) -> None:
        self.lines: deque[str] = deque(maxlen=MAX_LINES)
        self.violation = ""
        """Describes an event that fails any case: an invalid message from the node, or its exit."""

    def record(self, sender: str, receiver: str, message: object) -> None:
        line = f"{sender} -> {receiver}: {describe(message)}"
        line = line[:MAX_LINE_LENGTH] + ".." * (len(line) > MAX_LINE_LENGTH)
        if not self.lines or line != self.lines[-1]:
            self.lines.append(line)
