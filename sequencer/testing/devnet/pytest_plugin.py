"""The pytest plug-in that provides the `devnet` fixture.

pytest loads this module in every project that has the package installed, so it imports the rest only on use.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from sequencer.testing.devnet.api import Devnet


def pytest_configure(config: pytest.Config) -> None:
    """Register the `devnet` marker."""
    config.addinivalue_line("markers", "devnet(**arguments): arguments of the `devnet` fixture, such as validators=1")


@pytest.fixture
def devnet(request: pytest.FixtureRequest) -> Iterator[Devnet]:
    """Run a new `Devnet` for one test, with the arguments of `@pytest.mark.devnet(...)` if it is present.

    The profile is "development" unless the marker names another.
    """
    from sequencer.testing.devnet.api import Devnet

    marker = request.node.get_closest_marker("devnet")
    arguments, keywords = (marker.args, marker.kwargs) if marker else ((), {})
    with Devnet(*arguments, **{"profile": "development", **keywords}) as network:
        yield network
