"""Keep the tests of the samples out of the user's cache directory."""

from pathlib import Path

import pytest

from tests.support.tools import make_empty_cache


@pytest.fixture(scope="session")
def cache_home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The cache into which commands extract earlier releases, in place of the user's."""
    directory = tmp_path_factory.mktemp("cache")
    make_empty_cache(directory)
    return directory
