"""Export the counts that must return to zero when a node owes nothing, so that a leak shows from outside.

`sequencer.protocol.bounds` defines the two kinds of such counts, queues and miscounts.
"""

from collections.abc import Callable, Iterator, Mapping

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

QUEUE_METRIC = "sequencer_queue_size"


class QueueCollector(Collector):
    """Reads the queues of a node's components. Must be called on the event loop."""

    def __init__(self) -> None:
        self._sources: list[Callable[[], Mapping[str, int]]] = []

    def add(self, *sources: Callable[[], Mapping[str, int]]) -> None:
        """Add functions that return sizes by name. Each name must be unique within the node."""
        self._sources.extend(sources)

    def collect(self) -> Iterator[Metric]:
        family = GaugeMetricFamily(QUEUE_METRIC, "Entries or bytes that return to 0 on an idle node.", labels=["queue"])
        for get_sizes in self._sources:
            for name, size in get_sizes().items():
                family.add_metric([name], size)
        yield family
