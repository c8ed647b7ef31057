"""The example, which runs `sequencer prove` against a devnet."""

from __future__ import annotations

import pytest

from examples import validity
from tests.support.tools import needs_prover


@pytest.mark.slow
@pytest.mark.timeout(1_200)
@needs_prover
def test_example_validity_releases_only_the_honest_export_and_ends_with_one_proof() -> None:
    assert validity.main(is_json=True) == 0
