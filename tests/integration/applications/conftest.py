"""A devnet with EVM chains and one validator, shared by the tests of this package."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.devnet import DevnetProcess, start_devnet


@pytest.fixture(scope="package")
def devnet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevnetProcess]:
    with start_devnet(tmp_path_factory.mktemp("devnet"), "--evm", "--validators", "1") as process:
        yield process
