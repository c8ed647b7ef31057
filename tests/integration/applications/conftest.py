"""Devnets with EVM chains and one validator."""

from collections.abc import Iterator

import pytest

from sequencer.testing import Devnet
from tests.support.devnet import DevnetProcess, start_devnet


@pytest.fixture(scope="package")
def devnet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevnetProcess]:
    """Real processes, which the tests that need another program share."""
    with start_devnet(tmp_path_factory.mktemp("devnet"), "--evm", "--validators", "1") as process:
        yield process


@pytest.fixture
def virtual_devnet() -> Iterator[Devnet]:
    """A devnet of the test's own, in virtual time."""
    with Devnet(validators=1, evm=True, profile="development", time="virtual", seed=1) as devnet:
        yield devnet
