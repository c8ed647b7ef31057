"""The tests of the project's three uses: a local cluster, fault injection and conformance."""

import pytest


@pytest.fixture
def no_engine(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide the EVM engine from the commands that the test starts."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
