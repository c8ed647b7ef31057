"""Combine concurrent calls into groups, each of which takes one request.

A call starts its request at once, together with the calls that are made at the same moment. While that request is
unanswered, further calls gather for a short time. A lone call is thus a group of one that waits for no timer, and the
groups grow with the load.

Each request runs in a task of its own, and is cancelled only when all its callers are. If a node refuses a request for
its size, the same calls are sent again in smaller groups.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from itertools import islice

import anyio

from sequencer.protocol.errors import DecodeError, SequencerError
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.sdk.sending.background import BackgroundTasks

MAX_GROUP_SIZE = 128
GATHER_SECONDS = 0.02
"""How long after its start an unanswered request holds back the next one, unless that one is full."""
_SIZE_LIMITS = ("max_body_bytes", "body_budget_bytes", "max_request_seconds", "rate_burst")
"""The limits of a node that refuse a request before it has any effect, and that a smaller one may meet."""


class GroupLimit:
    """The number of calls that fit into one request for a method, as learned from refusals."""

    def __init__(self, *, is_read: bool) -> None:
        self.size = MAX_GROUP_SIZE
        self._is_read = is_read

    def on_success(self, size: int) -> None:
        """Try slightly larger groups after a full one, since a refusal may have had a passing cause."""
        if size >= self.size:
            self.size = min(self.size + 1 + self.size // 16, MAX_GROUP_SIZE)

    def on_failure(self, size: int, error: Exception) -> bool:
        """Lower the limit if a group may have failed for its size, and return whether to repeat its calls at once."""
        if size == 1:
            return False
        match error:
            case ResponseError(data={"limit": limit}) if limit in _SIZE_LIMITS:
                can_repeat = True
            case UnreachableError(check="http.413"):  # A proxy has refused the body.
                can_repeat = True
            case UnreachableError(check="response.size"):  # A submission has had its effect by then.
                can_repeat = self._is_read
            case ResponseError(data={"limit": "rate_per_second"}):  # Separate calls would have to wait too.
                can_repeat = False
            case _:
                return False
        self.size = min(self.size, size // 2)
        return can_repeat


@dataclass(slots=True)
class _Request:
    caller_count: int
    started_at: float
    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)
    ended: anyio.Event = field(default_factory=anyio.Event)


@dataclass(slots=True, eq=False)
class _Call[ArgumentT, ResultT]:
    argument: ArgumentT
    answer: ResultT | Exception = field(init=False)
    ended: anyio.Event = field(default_factory=anyio.Event)
    """Set once the call has its answer or is cancelled."""
    request: _Request | None = None


class CallQueue[ArgumentT, ResultT]:
    """Sends calls of one kind in groups, in the order of their arrival."""

    def __init__(
        self,
        send: Callable[[list[ArgumentT]], Awaitable[Sequence[ResultT]]],
        *,
        tasks: BackgroundTasks,
        limit: GroupLimit,
        max_requests: int,
    ) -> None:
        """Use `send`, which returns one result for each argument, for at most `max_requests` requests at a time."""
        self._send = send
        self._tasks = tasks
        self._limit = limit
        self._slots = anyio.Semaphore(max_requests, fast_acquire=True)
        self._queued: dict[_Call[ArgumentT, ResultT], None] = {}
        self._is_gathering = False
        self._latest: _Request | None = None

    async def call(self, argument: ArgumentT) -> ResultT:
        """Return the result for `argument` from a request that starts after this call, or raise its error."""
        await anyio.lowlevel.checkpoint_if_cancelled()
        call: _Call[ArgumentT, ResultT] = _Call(argument)
        self._queued[call] = None
        self._start_gathering()
        try:
            await call.ended.wait()
        except BaseException:
            self._withdraw(call)
            raise
        if isinstance(call.answer, Exception):
            raise _copy_error(call.answer)
        return call.answer

    def _withdraw(self, call: _Call[ArgumentT, ResultT]) -> None:
        call.ended.set()
        self._queued.pop(call, None)
        if call.request is not None:
            call.request.caller_count -= 1
            if call.request.caller_count == 0:
                call.request.scope.cancel()

    def _start_gathering(self) -> None:
        if self._queued and not self._is_gathering:
            self._is_gathering = True
            self._tasks.start(self._serve_group)

    async def _serve_group(self) -> None:
        if self._latest is None:
            self._slots.acquire_nowait()
        else:
            await self._gather(self._latest)
        group = list(islice(self._queued, self._limit.size))
        request = _Request(len(group), anyio.current_time())
        for call in group:
            del self._queued[call]
            call.request = request
        self._latest = request
        self._is_gathering = False
        self._start_gathering()
        try:
            if group:
                with request.scope:
                    await self._send_group(group)
        finally:
            self._slots.release()
            request.ended.set()

    async def _gather(self, previous: _Request) -> None:
        """Let calls join until the next request may start, and take a slot for it."""
        # The calls need an answer even if the client closes, which ends the requests that this waits for.
        with anyio.CancelScope(shield=True):
            await self._slots.acquire()
            if not previous.ended.is_set() and len(self._queued) < self._limit.size:
                with anyio.CancelScope(deadline=previous.started_at + GATHER_SECONDS):
                    await previous.ended.wait()

    async def _send_group(self, group: list[_Call[ArgumentT, ResultT]]) -> None:
        try:
            results = await self._send([call.argument for call in group])
            if len(results) != len(group):
                raise DecodeError("$", f"must have {len(group)} results, not {len(results)}")
        except Exception as error:  # noqa: BLE001  # Each caller raises it.
            if self._limit.on_failure(len(group), error):
                self._queued = dict.fromkeys(call for call in group if not call.ended.is_set()) | self._queued
                self._start_gathering()
            else:
                self._answer(group, [error] * len(group))
        except anyio.get_cancelled_exc_class():
            self._answer(group, [UnreachableError("the client has been closed")] * len(group))
            raise
        else:
            self._limit.on_success(len(group))
            self._answer(group, results)

    def _answer(self, group: list[_Call[ArgumentT, ResultT]], answers: Sequence[ResultT | Exception]) -> None:
        for call, answer in zip(group, answers, strict=True):
            call.answer = answer
            call.ended.set()


def _copy_error(error: Exception) -> Exception:
    """Return an equal error, so that callers do not see each other's tracebacks. An unexpected one keeps its own."""
    if not isinstance(error, SequencerError):
        return error
    copy = type(error).__new__(type(error), *error.args)
    vars(copy).update(vars(error))
    return copy
