"""Connection caps under a limit on open files."""

from __future__ import annotations

import errno
import resource
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
import trio
from trio.testing import MockClock

from p2p.sockets import serve_listeners
from sequencer.node.lifecycle.file_limit import PREFERRED_LIMIT, count_reserved_descriptors, fit_rpc_connections
from sequencer.protocol.errors import LocalError


@pytest.mark.parametrize(("hard", "granted", "cap"), [(512, 512, 212), (resource.RLIM_INFINITY, PREFERRED_LIMIT, 640)])
def test_soft_limit_is_raised_and_clients_get_what_the_reserve_leaves(
    monkeypatch: pytest.MonkeyPatch, hard: int, granted: int, cap: int
) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, hard))
    monkeypatch.setattr(resource, "setrlimit", setrlimit := Mock())
    assert fit_rpc_connections(640, 300) == cap
    setrlimit.assert_called_once_with(resource.RLIMIT_NOFILE, (granted, hard))


def test_validator_is_refused_under_a_hard_limit_of_256(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, 256))
    monkeypatch.setattr(resource, "setrlimit", Mock())
    with pytest.raises(LocalError, match="ulimit -n"):
        fit_rpc_connections(640, count_reserved_descriptors(hosts=3, validators=1, other_peers=64))


async def test_failed_accept_is_counted_and_retried_without_a_traceback(
    autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    full = OSError(errno.EMFILE, "full")
    stream = MagicMock()
    listener = AsyncMock()
    handler = AsyncMock()
    on_failure = Mock()
    listener.accept.side_effect = [full, stream, *[full] * 100]
    with trio.move_on_after(1):
        await serve_listeners(handler, [listener], on_failure)
    handler.assert_awaited_once_with(stream)
    assert (on_failure.called, caplog.records) == (True, [])
