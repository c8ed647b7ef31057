"""Add rollups that get no transactions to a benchmark's network. The others are called *busy*."""

from collections.abc import Sequence
from dataclasses import replace

from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.primitives import Address
from sequencer.testing.devnet.network import DevnetConfig, generate_network

_PREFIX = "idle"


def add_idle_rollups(rollups: str, count: int, kind: str) -> str:
    """Extend a value of `--rollups`. `kind` is the part of an entry after its name, such as `evm:executors=1`."""
    return ",".join([rollups, *(f"{_PREFIX}{number}:{kind}" for number in range(count))])


def list_busy_rollups(genesis: Genesis) -> tuple[Rollup, ...]:
    """Return the rollups that `add_idle_rollups` has not added."""
    return tuple(rollup for rollup in genesis.rollups if not rollup.name.startswith(_PREFIX))


def generate_funded_network(config: DevnetConfig, funded: Sequence[Address]) -> NetworkSpec:
    """Generate a network that funds these addresses only on the busy rollups, which keeps the genesis small."""
    busy, has_idle, _ = config.rollups.partition(f",{_PREFIX}")
    if not has_idle:
        return generate_network(config, funded)
    network = generate_network(config)
    small = generate_network(replace(config, rollups=busy), funded).genesis
    states = {rollup.id: rollup.state for rollup in small.rollups}
    genesis = replace(
        network.genesis,
        rollups=tuple(replace(rollup, state=states.get(rollup.id, rollup.state)) for rollup in network.genesis.rollups),
        fee_balances=tuple(sorted((dict(network.genesis.fee_balances) | dict(small.fee_balances)).items())),
    )
    return replace(network, genesis=genesis)
