"""Poll until a condition holds, in real or in virtual time."""

import time
from collections.abc import Callable


def wait_until(condition: Callable[[], bool], max_seconds: float, description: str) -> float:
    """Poll until `condition` holds, and return the elapsed seconds.

    Raises:
        TimeoutError: The deadline passed. `description` completes the message "waiting for ...".
    """
    started = time.monotonic()
    while not condition():
        if time.monotonic() - started > max_seconds:
            raise TimeoutError(f"timed out after {max_seconds} s waiting for {description}")
        time.sleep(0.05)
    return time.monotonic() - started


def wait_for_nodes(condition: Callable[[], bool], max_seconds: float, description: str) -> float:
    """Wait like `wait_until` for a condition that calls nodes, which do not answer while they are busy or restart."""
    last_error: OSError | None = None

    def is_met() -> bool:
        nonlocal last_error
        last_error = None
        try:
            return condition()
        except OSError as error:
            last_error = error
            return False

    try:
        return wait_until(is_met, max_seconds, description)
    except TimeoutError as error:
        if last_error is None:
            raise
        raise TimeoutError(f"{error}: {last_error}") from None
