"""Wait until the nodes of a devnet have advanced."""

from collections.abc import Callable, Sequence

from sequencer.testing.devnet.api.reports import DevnetReports
from sequencer.testing.devnet.waiting import wait_for_nodes


class DevnetWaits(DevnetReports):
    """The part of `Devnet` that waits for nodes, and diagnoses them if they take too long."""

    def wait_until_synced(self, name: str, others: Sequence[str], max_seconds: float = 30.0) -> float:
        """Wait until `is_synced` holds, and return the elapsed seconds."""
        return self._wait_or_diagnose(lambda: self.is_synced(name, others), max_seconds, f"{name} to catch up")

    def wait_for_height(self, names: Sequence[str], height: int, max_seconds: float = 60.0) -> float:
        """Wait until all the named nodes have reached a height, and return the elapsed seconds."""
        names = [names] if isinstance(names, str) else names
        return self._wait_or_diagnose(
            lambda: all(self.get_height(name) >= height for name in names), max_seconds, f"height {height}"
        )

    def _wait_or_diagnose(self, condition: Callable[[], bool], max_seconds: float, description: str) -> float:
        try:
            return wait_for_nodes(condition, max_seconds, description)
        except TimeoutError as error:
            self.diagnose_error(error)  # The scenario may end its faults while the exception propagates.
            raise
