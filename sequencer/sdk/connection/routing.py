"""Choose which of a client's nodes gets a call.

A survey asks all nodes for their status at once. It shows which of them are silent (dead or paused), not ready (for
example cut off from their peers) or behind the others. The router stays with one node for as long as that node is none
of these, because only that node knows the client's pending transactions. A router with one node makes no surveys.
Once a ready node has answered, a survey does not wait for the executors of rollups that the call does not need.
"""

import json
import math
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from statistics import median_high
from typing import Any

import anyio

from sequencer.api import methods
from sequencer.api.encoding import from_json
from sequencer.api.errors import ErrorCode
from sequencer.api.genesis_condition import SUBMITTING_METHODS
from sequencer.api.health import is_ready
from sequencer.api.min_height import add_min_height
from sequencer.api.results.status import StatusResponse
from sequencer.protocol.chain.genesis import RollupKind
from sequencer.protocol.errors import DecodeError, LocalError, SequencerError
from sequencer.sdk.connection.attempts import (
    check_bulk_result,
    choose_submission_error,
    is_already_known,
    is_behind,
    is_outcome_pruned,
)
from sequencer.sdk.connection.transport import (
    MAX_RESPONSE_BYTES,
    RESPONSE_TIMEOUT_SECONDS,
    Endpoint,
    HeaderReader,
    JsonParser,
    Params,
    RpcCaller,
)
from sequencer.sdk.errors import ResponseError, UnreachableError

REJECTIONS_TO_BELIEVE = 2
"""How many nodes must reject a transaction before it counts as rejected, provided that as many respond."""
SURVEY_INTERVAL_SECONDS = 1.0
"""How long the result of a survey is used."""
PATIENCE_SECONDS = 1.0
"""How long a survey waits for the node in use to answer or to catch up, once another node could replace it."""
STRAGGLER_SECONDS = 0.3
"""How long it waits for the remaining nodes."""
SILENCE_SECONDS = 2.0
"""How long it waits if no node is suitable yet. A node that takes longer to report its status counts as silent."""
RETRY_SILENT_SECONDS = 10.0
"""For this long, surveys do not wait for a node that has kept one of them waiting."""
MAX_ROUTES = 1_024
"""Bounds the rollups for which a node is remembered, since nodes supply their names."""

_ERRORS_OF_ONE_NODE = (
    ErrorCode.UNAVAILABLE,
    ErrorCode.INTERNAL_ERROR,
    ErrorCode.NOT_EXECUTED,
    ErrorCode.NOT_FOUND,
    ErrorCode.METHOD_NOT_FOUND,
    ErrorCode.OTHER_GENESIS,
)
"""The errors that another node may not have."""


@dataclass(slots=True)
class _Route:
    """The node in use for one kind of call, and the result of the latest survey for it."""

    rollup: str | None
    """The rollup whose state the calls need, if not every node has it."""
    preferred: Endpoint
    lock: anyio.Lock = field(default_factory=anyio.Lock)
    expires_at: float = -math.inf
    statuses: dict[Endpoint, StatusResponse] = field(default_factory=dict)
    height: int = 0
    """A node below this height is behind."""
    silent: set[Endpoint] = field(default_factory=set)
    skip_until: dict[Endpoint, float] = field(default_factory=dict)
    """When surveys wait for a silent node again."""
    executors: set[Endpoint] = field(default_factory=set)
    """The nodes that executed the rollup when they last answered."""

    def has_state(self, endpoint: Endpoint) -> bool:
        return self.rollup is None or endpoint in self.executors

    def is_ready(self, endpoint: Endpoint) -> bool:
        status = self.statuses.get(endpoint)
        return status is not None and is_ready(status.problems, status.height)

    def is_behind(self, endpoint: Endpoint) -> bool:
        status = self.statuses.get(endpoint)
        return status is None or status.height < self.height


class _Probe:
    """Checks whether a node still responds, once for all the calls that are open there."""

    def __init__(self) -> None:
        self._lock = anyio.Lock()
        self._has_responded = True
        self._expires_at = -math.inf

    async def is_responding(self, endpoint: Endpoint) -> bool:
        async with self._lock:
            if anyio.current_time() >= self._expires_at:
                self._has_responded = await _is_responding(endpoint)
                self._expires_at = anyio.current_time() + PATIENCE_SECONDS
            return self._has_responded


class Router(RpcCaller):
    """Sends each call to a node that can answer it. Clients and relaying nodes both choose their nodes here."""

    def __init__(
        self,
        urls: str | Sequence[str],
        max_response_bytes: int = MAX_RESPONSE_BYTES,
        *,
        rejections_to_believe: int = REJECTIONS_TO_BELIEVE,
        parse: JsonParser = json.loads,
        on_headers: HeaderReader | None = None,
    ) -> None:
        """Create a router for URLs in order of preference, without connecting."""
        if isinstance(urls, str):
            urls = [urls]
        self.endpoints = [Endpoint(url, max_response_bytes, parse=parse, on_headers=on_headers) for url in urls]
        if not self.endpoints:
            raise LocalError("a client needs at least one URL")
        self.is_closed = False
        self._rejections_to_believe = rejections_to_believe
        self._executed: dict[Endpoint, set[str]] = {}
        """The external rollups that each node executed when it last reported its status."""
        self._probes: defaultdict[Endpoint, _Probe] = defaultdict(_Probe)
        self._routes: dict[str | None, _Route] = {}
        self._abandoned: Endpoint | None = None
        """The node that `switch` or `use` has left last. It cannot win the client back by overstating its height."""

    async def aclose(self) -> None:
        """Close all connections."""
        self.is_closed = True
        for endpoint in self.endpoints:
            await endpoint.aclose()

    @property
    def has_reached_a_node(self) -> bool:
        """Whether any node has ever responded."""
        return any(endpoint.has_responded for endpoint in self.endpoints)

    def list_nodes(self, rollup: str | None = None) -> list[Endpoint]:
        """Return all nodes, the most suitable first, according to the latest survey."""
        if len(self.endpoints) == 1:
            return list(self.endpoints)
        route = self._get_route(rollup)

        def list_flaws(endpoint: Endpoint) -> tuple[bool, ...]:
            return (
                endpoint in route.silent,
                not route.has_state(endpoint),
                not route.is_ready(endpoint),
                rollup is None and endpoint is self._abandoned,
                route.is_behind(endpoint),
            )

        first = self.endpoints.index(route.preferred)
        return sorted(self.endpoints[first:] + self.endpoints[:first], key=list_flaws)

    async def rank(self, rollup: str | None = None) -> list[Endpoint]:
        """Like `list_nodes`, but first make a survey unless there is a recent one."""
        route = self._get_route(rollup)
        if len(self.endpoints) > 1 and anyio.current_time() >= route.expires_at:
            async with route.lock:
                if anyio.current_time() >= route.expires_at:
                    await self._survey(route)
        nodes = self.list_nodes(rollup)
        route.preferred = nodes[0]
        return nodes

    async def list_responding(self, rollup: str | None = None) -> list[Endpoint]:
        """Like `rank`, but without the silent nodes, unless all are silent."""
        nodes = await self.rank(rollup)
        silent = self._get_route(rollup).silent
        return [endpoint for endpoint in nodes if endpoint not in silent] or nodes

    async def has_executor(self, rollup: str) -> bool:
        """Return whether there is a choice of nodes, and a responding one executes this rollup."""
        return (await self.rank(rollup))[0] in self._get_route(rollup).executors

    def executes_other_rollup(self, endpoint: Endpoint, rollups: Collection[str | None]) -> bool:
        """Return whether a node is known as an executor of an external rollup that is not among these."""
        executed = self._executed.get(endpoint, set())
        return bool(executed) and executed.isdisjoint(rollups)

    def list_unhealthy(self) -> list[Endpoint]:
        """Return the nodes that the latest survey found silent or not ready, unless that applies to all of them."""
        route = self._get_route(None)
        unhealthy = [endpoint for endpoint in self.endpoints if not route.is_ready(endpoint)]
        return unhealthy if len(unhealthy) < len(self.endpoints) else []

    async def fetch_statuses(self) -> dict[str, StatusResponse | None]:
        """Return the status of each node by its URL, or None if it has not answered within `PATIENCE_SECONDS`."""
        statuses: dict[str, StatusResponse | None] = {endpoint.url: None for endpoint in self.endpoints}

        async def ask(endpoint: Endpoint) -> None:
            with anyio.move_on_after(PATIENCE_SECONDS), suppress(UnreachableError, ResponseError, DecodeError):
                status = await endpoint.request(methods.STATUS, methods.NoParams())
                statuses[endpoint.url] = status

        async with anyio.create_task_group() as tasks:
            for endpoint in self.endpoints:
                tasks.start_soon(ask, endpoint)
        return statuses

    async def describe_problems(self) -> list[str]:
        """Ask all nodes for their health, and return a phrase for each distinct problem."""
        return describe_problems(await self.fetch_statuses())

    def use(self, endpoint: Endpoint, rollup: str | None = None) -> None:
        """Prefer this node from now on, because it has served the client where another has not.

        With `rollup`, that applies only to the calls that need its state.
        """
        route = self._get_route(rollup)
        if rollup is not None:
            route.preferred = endpoint
        elif (current := self.list_nodes()[0]) is not endpoint:
            self._abandoned = current
            route.preferred = endpoint
            route.expires_at = -math.inf

    def switch(self) -> None:
        """Leave the node in use for the next suitable one."""
        self._abandoned = self.list_nodes()[0]
        following = (self.endpoints.index(self._abandoned) + 1) % len(self.endpoints)
        self._get_route(None).preferred = self.endpoints[following]

    async def find_second_opinion(self, asked: Collection[Endpoint], rollup: str | None = None) -> Endpoint | None:
        """Return a responding node that has not been asked and can judge a rejected transaction, if there is one."""
        route = self._get_route(rollup)
        for endpoint in self.list_nodes(rollup):
            if endpoint not in asked and route.has_state(endpoint) and await _is_responding(endpoint):
                return endpoint
        return None

    async def call(self, method: str, parameters: Params, path: str = "", *, rollup: str | None = None) -> Any:
        """Call a method on the most suitable node, and on further ones while the error may be that node's own.

        With `rollup`, its executors are asked first. That also happens once a node reports that it lacks its state.
        """
        if len(self.endpoints) == 1:
            return await self.endpoints[0].call(method, parameters, path)
        errors: dict[Endpoint, ResponseError | UnreachableError] = {}
        try:
            return await self._call_in_turn(method, parameters, path, rollup=rollup, errors=errors)
        except (ResponseError, UnreachableError) as error:
            if method.startswith(SUBMITTING_METHODS):
                raise choose_submission_error(error, errors.values()) from None
            raise

    async def _call_in_turn(
        self,
        method: str,
        parameters: Params,
        path: str,
        *,
        rollup: str | None,
        errors: dict[Endpoint, ResponseError | UnreachableError],
    ) -> Any:
        """Try the nodes as `call` describes, and add the failure of each to `errors`."""
        rejections: list[ResponseError] = []
        endpoint: Endpoint | None = (await self.rank(rollup))[0]
        while endpoint is not None:
            try:
                result = await self._call_unless_silent(endpoint, method, parameters, path, rollup)
            except UnreachableError as error:
                errors[endpoint] = error
                self._on_silent(self._get_route(rollup), endpoint)
            except ResponseError as error:
                errors[endpoint] = error
                if method.startswith(SUBMITTING_METHODS) and is_already_known(error):
                    self.use(endpoint, rollup)
                    raise
                if _is_rejection(method, error):
                    rejections.append(error)
                elif error.code not in _ERRORS_OF_ONE_NODE:
                    raise
                elif error.code == ErrorCode.NOT_EXECUTED and isinstance(name := error.data.get("rollup"), str):
                    rollup = rollup or name  # An executor must not fill the routes of a relay with invented names.
            else:
                has_left_old_node = any(isinstance(e, ResponseError) and is_behind(e) for e in errors.values())
                if has_left_old_node or (errors and method.startswith(SUBMITTING_METHODS)):
                    self.use(endpoint, rollup)
                if method == methods.SEND_TRANSACTIONS.name:
                    check_bulk_result(result, errors.values())
                return result
            if len(rejections) == self._rejections_to_believe:
                break
            if rejections:
                endpoint = await self.find_second_opinion(errors, rollup)
            else:
                endpoint = await self._find_next(errors, rollup)
        if not rejections:
            raise self._choose_error(errors, rollup)
        raise rejections[0]  # A later node may reject only because it is behind.

    async def _find_next(
        self, errors: dict[Endpoint, ResponseError | UnreachableError], rollup: str | None
    ) -> Endpoint | None:
        """Return the next node to ask. A silent node is worth its timeout only if no node has responded at all."""
        if len(errors) == len(self.endpoints):
            return None
        nodes = await self.rank(rollup)
        has_response = any(isinstance(error, ResponseError) for error in errors.values())
        skipped = self._get_route(rollup).silent if has_response else set()
        return next((endpoint for endpoint in nodes if endpoint not in errors and endpoint not in skipped), None)

    def _choose_error(self, errors: dict[Endpoint, ResponseError | UnreachableError], rollup: str | None) -> Exception:
        """Return the error that best explains why no node has answered a call."""
        responses = [error for error in errors.values() if isinstance(error, ResponseError)]
        if not responses:
            return next(iter(errors.values()))
        for response in responses:
            if response.code == ErrorCode.OTHER_GENESIS:
                return response
        for response in responses:
            if response.code != ErrorCode.NOT_EXECUTED:
                return response
        route = self._get_route(rollup)
        silent = [endpoint for endpoint in self.endpoints if endpoint in route.silent]
        for endpoint in silent:
            if endpoint in route.executors:
                return errors.get(endpoint) or UnreachableError(f"{endpoint.url}: the executor does not respond")
        first = responses[0]
        if not silent:
            return first
        urls = ", ".join(endpoint.url for endpoint in silent)
        return ResponseError(first.code, f"{first.message}; there is no response from {urls}", first.data)

    async def _call_unless_silent(
        self, endpoint: Endpoint, method: str, parameters: Params, path: str, rollup: str | None
    ) -> Any:
        """Make a call, but give up early if the node stops reporting its status and another one could take over.

        A short timeout would not do, because a healthy node needs several seconds for some calls.
        """
        route = self._get_route(rollup)
        others = [other for other in self.endpoints if other is not endpoint and other not in route.silent]
        if not any(map(route.has_state, others)):
            return await endpoint.call(method, parameters, path)

        async def watch() -> None:
            while True:
                await anyio.sleep(PATIENCE_SECONDS)
                if not await self._probes[endpoint].is_responding(endpoint):
                    tasks.cancel_scope.cancel()

        failure: Exception = UnreachableError(f"{endpoint.url}: timed out", check="timeout")
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(watch)
            try:
                return await endpoint.call(method, parameters, path)
            except SequencerError as error:  # The task group would wrap it in an exception group.
                failure = error
            finally:
                tasks.cancel_scope.cancel()
        raise failure

    def _get_route(self, rollup: str | None) -> _Route:
        if rollup not in self._routes:
            if len(self._routes) >= MAX_ROUTES:
                del self._routes[next(name for name in self._routes if name is not None)]
            self._routes[rollup] = _Route(rollup, self.endpoints[0])
        return self._routes[rollup]

    def _on_silent(self, route: _Route, endpoint: Endpoint) -> None:
        """Record that a node has failed, so that the next one is chosen by a new survey that does not wait for it."""
        if endpoint not in route.silent:
            route.silent.add(endpoint)
            route.skip_until[endpoint] = anyio.current_time() + RETRY_SILENT_SECONDS
            route.expires_at = -math.inf

    async def _survey(self, route: _Route) -> None:
        await self._collect_statuses(route)
        heights = [status.height for endpoint, status in route.statuses.items() if route.is_ready(endpoint)]
        # Unlike the maximum, the median cannot be raised by a minority of lying nodes.
        route.height = median_high(heights) if heights else 0
        # Healthy nodes differ by a block or two at any instant, so a node is behind only if it stays behind.
        first = self.endpoints.index(route.preferred)
        for endpoint in self.endpoints[first:] + self.endpoints[:first]:
            if route.has_state(endpoint) and route.is_ready(endpoint):
                await _wait_until_caught_up(route, endpoint)
                break
        route.expires_at = anyio.current_time() + SURVEY_INTERVAL_SECONDS

    async def _collect_statuses(self, route: _Route) -> None:
        started_at = anyio.current_time()
        awaited = {endpoint for endpoint in self.endpoints if route.skip_until.get(endpoint, -math.inf) <= started_at}
        statuses: dict[Endpoint, StatusResponse] = {}
        responding: set[Endpoint] = set()
        unanswered = set(self.endpoints)

        def is_optional(endpoint: Endpoint) -> bool:
            is_in_use = endpoint is route.preferred and route.has_state(endpoint)
            return not is_in_use and self.executes_other_rollup(endpoint, [route.rollup])

        def has_enough_answers() -> bool:
            has_ready_node = any(is_ready(status.problems, status.height) for status in statuses.values())
            return has_ready_node and all(map(is_optional, unanswered))

        def is_suitable(endpoint: Endpoint) -> bool:
            return route.has_state(endpoint) and is_ready(statuses[endpoint].problems, statuses[endpoint].height)

        def get_remaining_seconds() -> float:
            if has_enough_answers():
                return 0
            if not any(map(is_suitable, statuses)):
                return SILENCE_SECONDS if awaited else STRAGGLER_SECONDS
            if route.preferred in awaited:
                return PATIENCE_SECONDS
            return STRAGGLER_SECONDS if awaited else 0

        async def ask(endpoint: Endpoint) -> None:
            with suppress(UnreachableError):
                with suppress(ResponseError, DecodeError):
                    status = statuses[endpoint] = await endpoint.request(methods.STATUS, methods.NoParams())
                    self._executed[endpoint] = {
                        rollup.name
                        for rollup in status.rollups
                        if rollup.is_executed and rollup.kind is RollupKind.EXTERNAL
                    }
                    route.executors.discard(endpoint)
                    if any(rollup.name == route.rollup and rollup.is_executed for rollup in status.rollups):
                        route.executors.add(endpoint)
                responding.add(endpoint)
                route.skip_until.pop(endpoint, None)
            awaited.discard(endpoint)
            unanswered.discard(endpoint)
            if responding:
                scope.deadline = min(scope.deadline, anyio.current_time() + get_remaining_seconds())

        with anyio.move_on_after(RESPONSE_TIMEOUT_SECONDS) as scope:
            async with anyio.create_task_group() as tasks:
                for endpoint in self.endpoints:
                    tasks.start_soon(ask, endpoint)
        route.statuses = statuses
        if has_enough_answers():  # The remaining nodes have had no time to answer.
            responding |= unanswered - route.silent
            awaited.clear()
        route.silent = set(self.endpoints) - responding
        for endpoint in awaited:
            route.skip_until[endpoint] = anyio.current_time() + RETRY_SILENT_SECONDS


async def _wait_until_caught_up(route: _Route, endpoint: Endpoint) -> None:
    with anyio.move_on_after(PATIENCE_SECONDS), suppress(UnreachableError, ResponseError, DecodeError):
        if route.is_behind(endpoint):
            status = await endpoint.call(methods.STATUS.name, {}, add_min_height("", route.height))
            route.statuses[endpoint] = from_json(status, StatusResponse)


async def _is_responding(endpoint: Endpoint) -> bool:
    with anyio.move_on_after(SILENCE_SECONDS), suppress(UnreachableError):
        with suppress(ResponseError):
            await endpoint.call(methods.STATUS.name, {})
        return True
    return False


def _is_rejection(method: str, error: ResponseError) -> bool:
    """Return whether a node has refused a transaction. Ethereum's methods report that as a server error."""
    if not method.startswith(SUBMITTING_METHODS):
        return False
    return error.code in (ErrorCode.REJECTED, ErrorCode.SERVER_ERROR) or is_outcome_pruned(error)


def describe_problems(statuses: Mapping[str, StatusResponse | None], ignored: Collection[str] = ()) -> list[str]:
    """Return a phrase for each health problem in these statuses, and one for the nodes that have not answered.

    Args:
        statuses: The status of each node, by the name or URL under which it is to appear if its status is None.
        ignored: The codes of problems to leave out.
    """
    reporters: dict[str, list[StatusResponse]] = {}
    for status in filter(None, statuses.values()):
        for code in status.problems:
            reporters.setdefault(code, []).append(status)
    phrases = [
        f"{code} on {', '.join(node.name for node in nodes)} ({nodes[0].problems[code]})"
        for code, nodes in reporters.items()
        if code not in ignored
    ]
    if silent := [label for label, status in statuses.items() if status is None]:
        phrases.append(f"no status from {', '.join(silent)}")
    return phrases
