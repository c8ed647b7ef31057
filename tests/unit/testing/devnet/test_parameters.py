"""The parameters of a devnet, and the `--param` option."""

from dataclasses import fields, is_dataclass, replace

import pytest
from msgspec import Struct

from sequencer.node.genesis.network import GenesisOptions, create_network
from sequencer.node.genesis.rollups import parse_rollups
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.parameters import Parameters
from sequencer.testing.devnet.network import DevnetConfig, generate_network


def generate(*entries: str) -> Parameters:
    return generate_network(DevnetConfig(1, "alpha", 1, parameters=entries)).genesis.parameters


def test_entries_change_only_the_named_parameters() -> None:
    assert generate("evm_gas_burst=5", "fee_base=7") == replace(generate(), evm_gas_burst=5, fee_base=7)


ALLOWED_DIFFERENCES = {
    "parameters.registration_fee": "The funded accounts must afford it.",
    "parameters.executor_bond": "The funded accounts must afford it.",
    "parameters.upload_deposit": "The funded accounts must afford it.",
    "parameters.challenge_ms": "A transfer must leave a secured rollup within a test.",
    "registration.accounts": "Anybody may register a rollup.",
    "registration.call_groups": "A registered chain may call those of the genesis.",
    "allowed_validators": "Anybody may stake.",
    "fee_balances": "The accounts of the load and of the checker are funded.",
    "rollups[0].state": "Those accounts are funded.",
    "rollups[1].state": "The well-known Ethereum accounts are funded.",
    "rollups[2].state": "The well-known Ethereum accounts are funded.",
    "time_ms": "A seed fixes it.",
}
"""Why the genesis of the profile `public` differs from that of `init`. docs/guides/local-cluster.md tells users."""


def list_differences(first, second, path=""):
    if isinstance(first, tuple) and path == ".rollups":
        parts = [(f"[{index}]", *pair) for index, pair in enumerate(zip(first, second, strict=True))]
    elif is_dataclass(first) or isinstance(first, Struct):
        names = [field.name for field in fields(first)] if is_dataclass(first) else first.__struct_fields__
        parts = [(f".{name}", getattr(first, name), getattr(second, name)) for name in names]
    else:
        return [path[1:]] if first != second else []
    return [found for name, *values in parts for found in list_differences(*values, path + name)]


def test_public_profile_differs_from_a_network_of_init_only_as_listed():
    rollups = "alpha,evm-a:evm,evm-b:evm"
    devnet = generate_network(DevnetConfig(4, rollups, 1)).genesis
    real = create_network(GenesisOptions("devnet", parse_rollups(rollups)), [f"val{n}" for n in range(4)], seed=1)
    assert set(list_differences(devnet, real.genesis)) == ALLOWED_DIFFERENCES.keys()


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
