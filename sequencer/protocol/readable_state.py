"""Read values from any form of a state."""

from typing import Protocol


class State(Protocol):
    """A readable state, such as a `StateTree`, a `Journal` or a dictionary."""

    def get(self, key: str, /) -> int | bytes | None: ...


def read_bytes(state: State, key: str) -> bytes:
    """Return a key's value, or empty bytes if it is absent."""
    value = state.get(key)
    return value if isinstance(value, bytes) else b""
