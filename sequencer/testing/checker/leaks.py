"""Find the queues and byte counts of a node that do not return to zero, from its metrics (I11)."""

from collections.abc import Collection
from http import HTTPStatus

from prometheus_client.parser import text_string_to_metric_families

from sequencer.node.monitoring.queue_metrics import QUEUE_METRIC
from sequencer.testing import rpc


def read_undrained_queues(url: str, among: Collection[str] | None = None) -> dict[str, int] | None:
    """Return a node's counts that must drain but are not zero, by name, or None if it reports no such counts.

    Blocks and heartbeats pass through the queues of an idle node too, so a count has leaked only if no call finds it
    at zero. Stop all clients, and pass each result as `among` to the next call until the result is empty.

    Raises:
        CallError: The node did not answer with its metrics.
    """
    sizes = read_metric(url, QUEUE_METRIC, "queue")
    if sizes is None:
        return None
    return {name: size for name, size in sizes.items() if size and (among is None or name in among)}


def read_metric(url: str, name: str, label: str) -> dict[str, int] | None:
    """Return the counts of a metric by the value of its label, or None if the node lacks that metric.

    Raises:
        CallError: The node did not answer with its metrics.
    """
    try:
        status, body = rpc.send(f"{url.rstrip('/')}/metrics", "", rpc.CALL_SECONDS, method="GET")
    except OSError as error:
        raise rpc.CallError(f"/metrics at {url}: {error}") from error
    if status == HTTPStatus.NOT_FOUND:
        return None
    if status != HTTPStatus.OK:
        raise rpc.CallError(f"/metrics at {url}: status {status}")
    for family in text_string_to_metric_families(body.decode()):
        if family.name == name:
            return {sample.labels[label]: int(sample.value) for sample in family.samples}
    return None
