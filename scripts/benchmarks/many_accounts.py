"""Measure transfers on a real validator whose rollup has a million funded accounts.

Every account has a balance and fee units. Each transfer has a new sender and pays a random account, so the validator's
cache of tree nodes helps as little as it can. The operating system's page cache is warm. The script prints one result
of `sequencer bench` for each size of `storage.state_cache_bytes`, and exits with 1 if a transfer is lost.
"""

from __future__ import annotations

import argparse
import gc
import random
import sys
from collections.abc import Sequence

import trio

from sequencer.cli.output import print_json
from sequencer.node.genesis.accounts import SERVICE_BALANCE
from sequencer.node.home.home import Home, change_setting
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.assets import make_balance_key, make_fee_balance_key
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address
from sequencer.sdk.builder import Account
from sequencer.testing.bench.large_state import add_initial_entries
from sequencer.testing.bench.network import ACCEPT_SECONDS, BenchNetwork, BenchReport, exec_node
from sequencer.testing.devnet.accounts import LOAD_ASSET
from sequencer.testing.devnet.directory import RunOptions, create
from sequencer.testing.devnet.network import DevnetConfig
from sequencer.testing.devnet.process import fork_node, stop_nodes, wait_until_ready
from sequencer.testing.devnet.temporary import temporary_directory
from sequencer.testing.devnet.traffic.legs import Legs
from sequencer.testing.devnet.traffic.signer import TrafficPayer, TrafficSigner
from sequencer.testing.load.generator import LoadGenerator, Phase
from sequencer.testing.load.traffic import LoadTx

WARM_UP_SECONDS = 5
CONFIG = DevnetConfig(
    1, "alpha:transfer", seed=None, parameters=(f"system_state_quota={4 << 30}", "max_price_exponent=0")
)
"""Prices are fixed, because the sequence numbers of so many new senders would raise that of state."""
OPTIONS = RunOptions(port=0, durability="fsync", is_gossip_enabled=True, disabled_lanes=(), allowed_peer_ids=())


class ScatteredTransfers:
    """The senders take turns to pay a random one of the recipients."""

    def __init__(self, genesis: Genesis, senders: Sequence[Account], recipients: Sequence[Address]) -> None:
        self._legs = Legs(genesis)
        self._signer = TrafficSigner(genesis)
        self._senders = senders
        self._recipients = recipients

    def make(self, number: int, max_weight: int) -> LoadTx:
        sequence, index = divmod(number, len(self._senders))
        sender = self._senders[index]
        leg = self._legs.make_plain(self._legs.rollups[0], sender.address, random.choice(self._recipients), number)
        return LoadTx.from_signed(number, self._signer.sign([leg], TrafficPayer(sender, 0, sequence)).item)


def fund(home: Home, addresses: Sequence[Address]) -> None:
    """Give each address fee units and a balance in the validator's initial state."""
    fees = ((make_fee_balance_key(address), SERVICE_BALANCE) for address in addresses)
    balances = ((make_balance_key(LOAD_ASSET, address), SERVICE_BALANCE) for address in addresses)
    gc.disable()  # Collections would scan the growing trees again and again.
    add_initial_entries(home, {SYSTEM_NAMESPACE: fees, home.genesis.rollups[0].id: balances})
    gc.enable()


def measure(home: Home, generator: LoadGenerator, warm_up: Phase, phase: Phase) -> BenchReport:
    """Start the validator, put it under load and stop it."""
    nodes = [fork_node(home.config.name, home.path, exec_node)]
    try:
        trio.run(wait_until_ready, nodes)
        network = BenchNetwork(home.genesis, nodes, generator, keys=())
        network.run(warm_up)
        return network.run(phase)
    finally:
        trio.run(stop_nodes, nodes)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--accounts", type=int, default=1_000_000)
    parser.add_argument("--rate", type=float, default=500, help="transfers per second")
    parser.add_argument("--seconds", type=float, default=30)
    parser.add_argument("--cache-mib", type=int, nargs="+", default=[32], help="sizes of the cache to compare")
    options = parser.parse_args()
    warm_up = Phase(options.rate, WARM_UP_SECONDS)
    phase = Phase(options.rate, options.seconds)
    # Deriving a key is slow, so only the accounts that will send have one.
    sender_count = min(options.accounts, len(options.cache_mib) * (warm_up.count + phase.count))
    senders = [Account(random.randbytes(32)) for _ in range(sender_count)]
    addresses = [sender.address for sender in senders]
    addresses += [random.randbytes(32) for _ in range(options.accounts - sender_count)]
    is_clean = True
    with temporary_directory() as directory:
        (home,) = create(directory, CONFIG, OPTIONS)
        fund(home, addresses)
        generator = LoadGenerator(ScatteredTransfers(home.genesis, senders, addresses), ACCEPT_SECONDS)
        for cache_mib in options.cache_mib:
            change_setting(home.path, "storage.state_cache_bytes", str(cache_mib << 20))
            report = measure(home, generator, warm_up, phase)
            print_json({"accounts": options.accounts, "cache_mib": cache_mib, **report.to_json()})
            is_clean &= report.load.is_clean
    return 0 if is_clean else 1


if __name__ == "__main__":
    sys.exit(main())
