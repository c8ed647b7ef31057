"""Deferred responses to client submissions.

The mempool reports an item as `accepted` only once it is in a durable batch (O5), so a request waits here until its
items are batched. After a timeout, the remaining items are reported as `held`, meaning that they can be evicted.
Every request gets exactly one response.
"""

from collections import OrderedDict
from dataclasses import dataclass, field

from sequencer.protocol.host.effects import OutputQueue, RespondToSubmission, SubmissionResult, SubmissionStatus
from sequencer.protocol.primitives import Digest

MAX_PENDING_REQUESTS = 4_096
"""Above this limit, the oldest request gets its response early."""
MAX_WAIT_MS = 1_000
"""How long a request waits for its items to be batched."""


@dataclass(slots=True)
class _PendingSubmission:
    submissions: list[SubmissionResult]
    unbatched: dict[Digest, list[int]] = field(default_factory=dict)
    deadline_ms: int = 0


class PendingResponses:
    """Client requests whose items are waiting for a batch."""

    def __init__(self) -> None:
        self._requests: OrderedDict[int, _PendingSubmission] = OrderedDict()
        self._by_item: dict[Digest, list[int]] = {}
        self.ready: OutputQueue[RespondToSubmission] = OutputQueue()

    def add(
        self, request: int, submissions: list[SubmissionResult], pending: dict[Digest, list[int]], now_ms: int
    ) -> None:
        """Register a request, or respond immediately if `pending` is empty.

        `pending` maps the id of each item that awaits a batch to its indices in `submissions`.
        """
        if not pending:
            self.ready.append(RespondToSubmission(request, tuple(submissions)))
            return
        self._requests[request] = _PendingSubmission(submissions, pending, now_ms + MAX_WAIT_MS)
        for item_id in pending:
            self._by_item.setdefault(item_id, []).append(request)
        if len(self._requests) > MAX_PENDING_REQUESTS:
            self._respond(next(iter(self._requests)))

    def on_batched(self, item_id: Digest) -> None:
        """Mark the item as accepted and respond to the requests that it completes."""
        for request in self._by_item.pop(item_id, ()):
            waiting = self._requests.get(request)
            if waiting is None:
                continue
            for position in waiting.unbatched.pop(item_id, ()):
                held = waiting.submissions[position]
                accepted = SubmissionResult(SubmissionStatus.ACCEPTED, item_id, None, 0, held.is_known, held.is_unpaid)
                waiting.submissions[position] = accepted
            if not waiting.unbatched:
                self._respond(request)

    def on_timer(self, now_ms: int) -> None:
        """Respond to the requests that have timed out."""
        for request in [request for request, waiting in self._requests.items() if waiting.deadline_ms <= now_ms]:
            self._respond(request)

    def get_timer(self) -> int | None:
        """Return the earliest deadline in monotonic ms, or None."""
        if not self._requests:
            return None
        return next(iter(self._requests.values())).deadline_ms

    @property
    def size(self) -> int:
        """The number of waiting requests."""
        return len(self._requests)

    def _respond(self, request: int) -> None:
        waiting = self._requests.pop(request)
        for item_id in waiting.unbatched:
            others = self._by_item.get(item_id)
            if others is not None:
                others.remove(request)
                if not others:
                    del self._by_item[item_id]
        self.ready.append(RespondToSubmission(request, tuple(waiting.submissions)))
