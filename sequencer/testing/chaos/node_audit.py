"""Look inside the nodes of a healed devnet for bugs that their retries and their peers conceal from clients."""

from functools import partial
from typing import NamedTuple

from sequencer.node.monitoring.logs import EVENT_LOG_FILE
from sequencer.testing.checker.checker import Checker
from sequencer.testing.devnet.api import Devnet

IMPOSSIBLE_EVENTS = (
    "votes_violation",
    "data_violation",
    "open_violation",
    "greetings_invalid",
    "messages_undecodable",
    "follower_messages_invalid",
    "gossip_messages_invalid",
    "records_invalid",
    "frames_undecodable",
    "frames_unreadable",
    "epoch_changes_corrupt",
)
"""The counters of malformed traffic and of damage to synced blocks, which no fault of a schedule causes."""
PRUNED_FILES = ("blocks/*.seg", "snapshots/*.snapshot", "votes/*.log")
MAX_RETENTION_FACTOR = 3
"""A file may outlive the retention by this factor, because whole files are pruned, and only below old snapshots."""
MIN_RETENTION_SHARE = 0.8
"""The retention counts from the newest stored block, which may be ahead of the executed one."""


class _History(NamedTuple):
    """Where a node's blocks begin, and how often it has had a reason other than pruning to discard some."""

    oldest_height: int
    resets: int


class NodeAudit:
    """Checks the error counters of each node, and that pruning deletes neither too little nor too much (L7)."""

    def __init__(self, devnet: Devnet, checker: Checker, retain_heights: int) -> None:
        self._devnet = devnet
        self._checker = checker
        self._retain_heights = retain_heights
        self._histories: dict[str, _History] = {}
        self._first_seen: dict[tuple[str, str], int] = {}
        """The height at which each file of each node was first seen."""

    def run(self) -> None:
        """Audit every node."""
        has_watchers = any(rollup.is_secured for rollup in self._checker.workload.genesis.rollups)
        for node in self._devnet.states:
            self._check_counters(node)
            status = self._devnet.call(node, "seq_status")
            self._check_history(node, status["oldest_height"], status["height"])
            if status["archive_first_height"] is None and not has_watchers:  # Those need older blocks (W13).
                certified = (rollup["certified_resolved_height"] for rollup in status["rollups"])
                needed_height = min((height for height in certified if height is not None), default=status["height"])
                list_expired = partial(self._list_expired_files, node, status["height"], needed_height)
                self._checker.require(list_expired, f"{node} did not prune")

    def _check_counters(self, node: str) -> None:
        metrics = self._devnet.get_metrics(node)
        for event in IMPOSSIBLE_EVENTS:
            if count := metrics.get(f'sequencer_events_total{{event="{event}"}}'):
                self._checker.fail("progress", f"{node} has counted {count:g} {event}, for which no fault accounts")
        for sample, value in metrics.items():
            if value and sample.endswith('_miscount"}'):  # Unlike a queue, a miscount must be zero at every moment.
                self._checker.fail("progress", f"{node} reports {value:g} for {sample}")

    def _check_history(self, node: str, oldest_height: int, height: int) -> None:
        log = (self._devnet.get_home(node) / EVENT_LOG_FILE).read_bytes()
        history = _History(oldest_height, log.count(b'"started"') + log.count(b'"snapshot_installed"'))
        previous = self._histories.get(node, history)
        self._histories[node] = history
        has_pruned = history.resets == previous.resets and oldest_height > previous.oldest_height
        if has_pruned and height - oldest_height < MIN_RETENTION_SHARE * self._retain_heights:
            retained = f"{oldest_height} to {height}"
            self._checker.fail("durability", f"{node} must retain {self._retain_heights} blocks, but has {retained}")

    def _list_expired_files(self, node: str, height: int, needed_height: int) -> list[str]:
        """Return the files that are too old, given that executors need the blocks from `needed_height` on (A49d)."""
        home = self._devnet.get_home(node)
        names = sorted(str(path.relative_to(home)) for pattern in PRUNED_FILES for path in home.glob(pattern))
        first_retained = min(height - self._retain_heights, needed_height)
        floor = first_retained - (MAX_RETENTION_FACTOR - 1) * self._retain_heights
        return [name for name in names if self._first_seen.setdefault((node, name), height) < floor]
