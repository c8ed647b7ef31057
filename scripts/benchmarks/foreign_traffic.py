"""Check that the traffic of other rollups costs an executor no more than it costs a validator.

    python -m scripts.benchmarks.foreign_traffic
    python -m scripts.benchmarks.foreign_traffic --loads transfers --seconds 10

The rollup `own` gets five bundles per second, and each run adds one *foreign* load on other rollups. The check exits
with 1 if a bundle of `own` fails, or if a load adds noticeably more to its executor's cost than to the validator's.

`network_model` says what is real and what is modelled. Costs are the CPU time of a replica in V, the time of one
Ed25519 verification.
"""

from __future__ import annotations

import argparse
import random
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

from scripts.support import hostile_programs
from scripts.support.network_model import START_SECONDS, ModelNetwork, Node
from scripts.support.replicas import list_replica_configs
from scripts.support.tables import Row, format_table
from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.ethereum.state import list_account_entries
from sequencer.protocol.ethereum.transaction import Transaction, get_address
from sequencer.protocol.host import effects, events
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest
from sequencer.sdk.builder import Account, operation
from sequencer.testing.bench import erc20, external
from sequencer.testing.bench.failures import NO_FAILURES
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.traffic.signer import (
    EthereumSender,
    TrafficItem,
    TrafficPayer,
    TrafficSigner,
    make_plain_item,
)

MAX_COST_RATIO = 1.15
"""The most that a load may add to the executor's cost, relative to the validator's. It allows for noise."""
OWN_BUNDLES_PER_SECOND = 5
REQUESTS_PER_SECOND = 100
DELAY_SECONDS = 0.0003
WARM_UP_SECONDS = 1.0
DRAIN_SECONDS = 40.0
WRAPPER_SIZE = 100
HEAVY_GAS = 1_000_000
HEAVY_CONTRACT = hostile_programs.TARGET.to_bytes(20)
EXTERNAL_EVM = "evm:executors=1:gas_per_second=50000000"
KEYS = [random.Random(number).randbytes(32) for number in range(300)]
ACCOUNTS = [Account(key) for key in KEYS]
OWN_USER = Account(bytes(32))


class Load(NamedTuple):
    """The rate of a foreign load, and the kinds of the rollups that get it."""

    items_per_second: int
    kinds: list[str]


LOADS = {
    "none": Load(0, ["transfer"]),
    "transfers": Load(1_000, ["transfer"]),
    "bundles": Load(150, [EXTERNAL_EVM] * 2),
    "plain": Load(100, [EXTERNAL_EVM] * 16),  # Each item wraps many plain transactions.
    "erc20": Load(150, ["evm"]),
    "heavy": Load(5, ["evm"]),  # Each item spends its gas on BN254 multiplications.
}


@dataclass(frozen=True)
class Result:
    """The figures of one run. The costs are in V per second."""

    validator_cost: float
    executor_cost: float
    foreign_decisions: int
    own_failures: int


def make_network(load: str) -> NetworkSpec:
    """Return a network whose first rollup is `own`, and whose other rollups have the state that the load needs."""
    foreign = ",".join(f"foreign{number}:{kind}" for number, kind in enumerate(LOADS[load].kinds))
    config = DevnetConfig(1, f"own:transfer:executors=1,{foreign}", seed=None)
    network = generate_network(config, [account.address for account in (OWN_USER, *ACCOUNTS)])
    own, *others = network.genesis.rollups
    if load in ("bundles", "erc20", "heavy"):
        others = [erc20.fund(rollup, [get_address(key) for key in KEYS]) for rollup in others]
    if load == "heavy":
        entries = list_account_entries(HEAVY_CONTRACT, code=hostile_programs.PROGRAMS["ecmul"].code)
        others = [replace(others[0], state=tuple(sorted((*others[0].state, *entries))))]
    genesis = replace(network.genesis, rollups=(own, *others))
    return replace(network, genesis=genesis)


def get_payer(number: int) -> TrafficPayer:
    sequence, index = divmod(number, len(ACCOUNTS))
    return TrafficPayer(ACCOUNTS[index], 0, sequence)


def make_transfer(signer: TrafficSigner, rollup: Rollup, payer: TrafficPayer, payee: Account) -> TrafficItem:
    transfer = operation("transfer", "gold", payee.address, 1)
    return signer.sign([Leg(rollup.id, payer.account.address, (), (transfer,), None)], payer)


def make_foreign_items(load: str, genesis: Genesis, count: int) -> Iterator[bytes]:
    """Yield the encoded items of a load."""
    _, *rollups = genesis.rollups
    signer = TrafficSigner(genesis)
    match load:
        case "transfers":
            for number in range(count):
                payee = get_payer(number + 1).account
                yield make_transfer(signer, rollups[0], get_payer(number), payee).item.item_bytes
        case "bundles":
            bundles = external.WrapperTraffic(genesis, rollups, KEYS, NO_FAILURES)
            for number in range(count):
                yield bundles.make(number, 1).item_bytes
        case "plain":
            # No executor of these rollups runs, so the transactions need not differ.
            transaction = EthereumSender(KEYS[0]).sign_plain(erc20.make_transfer(rollups[0], external.SINK, 1))
            for number in range(count):
                rollup = rollups[number % len(rollups)]
                yield signer.wrap_plain(rollup, [transaction] * WRAPPER_SIZE, get_payer(number)).item_bytes
        case "erc20":
            transfers = erc20.TokenTraffic(rollups[0], KEYS)
            for number in range(count):
                yield transfers.make(number, 1).item_bytes
        case "heavy":
            call = Transaction(chain_id=rollups[0].chain_id, gas=HEAVY_GAS, to=HEAVY_CONTRACT)
            senders = [EthereumSender(key) for key in KEYS]
            for number in range(count):
                yield make_plain_item(rollups[0], senders[number % len(senders)].sign_plain(call)).item_bytes
        case _:
            assert count == 0, f"the load {load} has no items"


class Run:
    """Sends the bundles of `own` and one foreign load, and follows their outcomes at the validator."""

    def __init__(self, load: str, seconds: float) -> None:
        spec = make_network(load)
        self._seconds = seconds
        self._uncommitted: set[Digest] = set()
        self._foreign_decisions = 0
        self._network = ModelNetwork(spec.genesis, DELAY_SECONDS, self._observe)
        configs = list_replica_configs(spec, verify_ed25519)
        for config in sorted(configs, key=lambda config: config.rollup_node.rollup if config.rollup_node else 0):
            if (
                config.rollup_node is None
                or config.rollup_node.rollup == spec.genesis.rollups[0].id
                or load == "bundles"
            ):
                self._network.add_node(config)
        self._validator, self._executor, *_ = self._network.nodes
        self._schedule(load, spec.genesis)

    def _schedule(self, load: str, genesis: Genesis) -> None:
        duration = WARM_UP_SECONDS + self._seconds
        requests: defaultdict[int, list[bytes]] = defaultdict(list)
        signer = TrafficSigner(genesis)
        for number in range(int(OWN_BUNDLES_PER_SECOND * duration)):
            item = make_transfer(signer, genesis.rollups[0], TrafficPayer(OWN_USER, 0, number), ACCOUNTS[0]).item
            self._uncommitted.add(item.id)
            requests[REQUESTS_PER_SECOND * number // OWN_BUNDLES_PER_SECOND].append(item.item_bytes)
        rate = LOADS[load].items_per_second
        for number, item_bytes in enumerate(make_foreign_items(load, genesis, int(rate * duration))):
            requests[REQUESTS_PER_SECOND * number // rate].append(item_bytes)
        for request, items in requests.items():
            submit = partial(self._validator.post, events.ItemsSubmitted(request, tuple(items)))
            self._network.call_at(START_SECONDS + request / REQUESTS_PER_SECOND, submit)

    def _observe(self, node: Node, effect: effects.Effect) -> None:
        if node is not self._validator or not isinstance(effect, effects.StoreExecution):
            return
        for decision in effect.block.decisions:
            if decision.item_id not in self._uncommitted:
                self._foreign_decisions += 1
            elif decision.status is Status.COMMIT:
                self._uncommitted.remove(decision.item_id)

    def measure(self) -> Result:
        network = self._network
        start = START_SECONDS + WARM_UP_SECONDS
        end = start + self._seconds
        measurement = network.measure(start, end, lambda: not self._uncommitted or network.now >= end + DRAIN_SECONDS)
        cost_per_cpu_second = 1e6 / measurement.verify_us / self._seconds
        return Result(
            validator_cost=cost_per_cpu_second * measurement.usages[self._validator.index].cpu_seconds,
            executor_cost=cost_per_cpu_second * measurement.usages[self._executor.index].cpu_seconds,
            foreign_decisions=self._foreign_decisions,
            own_failures=len(self._uncommitted),
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    loads = [load for load in LOADS if load != "none"]
    parser.add_argument("--loads", choices=loads, nargs="+", default=loads)
    parser.add_argument("--seconds", type=float, default=3)
    options = parser.parse_args()
    control = Run("none", options.seconds).measure()
    failed = ["none"] if control.own_failures else []
    rows: list[Row] = []
    for load in options.loads:
        result = Run(load, options.seconds).measure()
        validator_cost = result.validator_cost - control.validator_cost
        executor_cost = result.executor_cost - control.executor_cost
        if result.own_failures or not result.foreign_decisions or executor_cost > MAX_COST_RATIO * validator_cost:
            failed.append(load)
        rows.append(
            {
                "Load": load,
                "Foreign items": result.foreign_decisions,
                "Added validator V/s": validator_cost,
                "Added executor V/s": executor_cost,
                "Own failures": result.own_failures,
            }
        )
    print(format_table(rows))
    if failed:
        sys.exit(f"the check failed for these loads: {', '.join(failed)}")


if __name__ == "__main__":
    main()
