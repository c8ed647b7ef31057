"""Bundles on geth rollups, through the example `mixed`."""

import shutil

import pytest

from examples import mixed

pytestmark = [
    pytest.mark.timeout(400),
    pytest.mark.skipif(not shutil.which("geth"), reason="needs geth"),
]


def test_example_mixed_passes_on_geth() -> None:
    assert mixed.main(is_json=True, uses_geth=True) == 0
