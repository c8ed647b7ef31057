"""The compiled contracts match their sources."""

import pytest

from scripts.build_contracts import ARTIFACTS, build_artifacts
from tests.support.tools import needs_node


@pytest.mark.release
@needs_node
def test_recompiling_the_sources_reproduces_the_artifacts() -> None:
    assert build_artifacts() == {path.name: path.read_text() for path in ARTIFACTS.iterdir()}
