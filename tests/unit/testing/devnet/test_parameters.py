"""The `--param` option."""

from dataclasses import replace

import pytest

from sequencer.node.genesis.network import GenesisOptions, create_network
from sequencer.node.genesis.rollups import parse_rollups
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.parameters import Parameters
from sequencer.testing.devnet.network import DEVNET_PARAMETERS, DevnetConfig, generate_network


def generate(*entries: str) -> Parameters:
    return generate_network(DevnetConfig(1, "alpha", 1, parameters=entries)).genesis.parameters


def test_entries_change_only_the_named_parameters() -> None:
    assert generate("evm_gas_burst=5", "fee_base=7") == replace(generate(), evm_gas_burst=5, fee_base=7)


def test_only_a_devnet_has_the_larger_gas_budget() -> None:
    assert generate() == Parameters(evm_gas_per_second=10**8, evm_gas_burst=10**8, **DEVNET_PARAMETERS)
    assert create_network(GenesisOptions("real", parse_rollups("alpha")), ["a"]).genesis.parameters == Parameters(
        system_state_quota=4 << 30
    )


@pytest.mark.parametrize("count", [1, 2, 7])
def test_A34_all_gas_budgets_of_init_together_refill_more_slowly_than_the_slowest_code_runs(count: int) -> None:
    config = GenesisOptions("real", parse_rollups(",".join(f"evm-{index}:evm" for index in range(count))))
    budgets = count + 1  # Encrypted bundles have one of their own.
    assert 9_000_000 < budgets * create_network(config, ["a"]).genesis.parameters.evm_gas_per_second <= 10_000_000
    chosen = replace(config, parameters=("evm_gas_per_second=50000000",))
    assert create_network(chosen, ["a"]).genesis.parameters.evm_gas_per_second == 50_000_000


@pytest.mark.parametrize("entry", ["gas=1", "evm_gas_burst", "evm_gas_burst=0", "fee_base=true", "pace_ms=59000"])
def test_invalid_entry_is_refused(entry: str) -> None:
    with pytest.raises(SequencerError, match="--param"):
        generate(entry)
