"""Connection caps under a limit on open files."""

import resource
from unittest.mock import Mock

import pytest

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
