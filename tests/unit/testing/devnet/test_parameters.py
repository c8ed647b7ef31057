"""The `--param` option."""

from __future__ import annotations

import pytest

from sequencer.protocol.errors import SequencerError
from sequencer.protocol.parameters import Parameters
from sequencer.testing.devnet.network import DevnetConfig, generate_network


def generate(*entries: str) -> Parameters:
    return generate_network(DevnetConfig(1, "alpha", 1, parameters=entries)).genesis.parameters


def test_entries_change_only_the_named_parameters() -> None:
    expected = Parameters(evm_gas_burst=5, pace_ms=400)
    assert generate("evm_gas_burst=5", "pace_ms=400") == expected


@pytest.mark.parametrize(
    "entry", ["gas=1", "evm_gas_burst", "evm_gas_burst=0", "evm_max_item_gas=8000000", "pace_ms=59000"]
)
def test_invalid_entry_is_refused(entry: str) -> None:
    with pytest.raises(SequencerError, match="--param"):
        generate(entry)
