"""Measure swaps between a built-in rollup and each execution client, on real processes.

The median is that of swaps which are sent one after another. The rate is that of 100 swaps which are sent at once.
All use the same balances and each sender's next nonces, and 30 of them fail, on each rollup in turn. The failing swaps
have a sender of their own. With `--reuse-nonces`, each instead has the same sender and nonces as the swap after it.

Run: `python -m scripts.benchmarks.clients solana cosmos geth solana,cosmos,geth --cosmos BINARY`.
"""

from __future__ import annotations

import argparse
import random
import statistics
import time
from collections import Counter
from collections.abc import Sequence
from itertools import cycle
from pathlib import Path
from typing import NamedTuple

from examples.solana import BUILT_IN, OVERDRAFT, load_demo
from scripts.support.tables import Row, format_table
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.items.extensions.client_legs import make_client_leg
from sequencer.sdk import Account, SignedBundle, SyncClient, make_binding
from sequencer.sdk.evm import derive_key
from sequencer.testing import Devnet
from sequencer.testing.devnet.traffic.legs import Draft, Legs
from sequencer.testing.devnet.traffic.signer import EthereumSender, TrafficPayer, TrafficSigner

NETWORKS = ("solana", "cosmos", "geth", "solana,cosmos,geth")
DEFAULT_COSMOS = Path("wasmd")
SINGLE_SWAPS = 20
BURST_SWAPS = 100
BURST_FAILURES = 30
WAIT_SECONDS = 120


class Result(NamedTuple):
    """The figures of one network."""

    median_ms: float
    bundles_per_second: float
    unexpected: Counter[str]
    """The outcomes that differ from the intended ones, such as timeouts."""

    def to_row(self, network: str) -> Row:
        return {
            "Clients": network,
            "Median in ms": self.median_ms,
            "Bundles per second": self.bundles_per_second,
            "Unexpected outcomes": str(dict(self.unexpected) or None),
        }


class SwapSigner:
    """Signs swaps over all rollups of a network, in the expectation that only the intended ones fail."""

    def __init__(self, client: SyncClient, *, reuses_nonces: bool) -> None:
        genesis = client.fetch_genesis()
        self.rollups = genesis.rollups
        self._legs = Legs(genesis)
        self._signer = TrafficSigner(genesis)
        self._payer = TrafficPayer(Account(client.get_dev_accounts()[0].seed), nonce_key=0, sequence=0)
        self._sender = EthereumSender(derive_key(0))
        self._other_sender = EthereumSender(derive_key(1))
        self._reuses_nonces = reuses_nonces
        self._commits = 0

    def sign(self, failing: str | None) -> SignedBundle:
        """Return the next swap, whose leg on the rollup `failing` fails. If that is None, the swap commits."""
        is_other = failing is not None and not self._reuses_nonces
        drafts = [self._make_leg(rollup, fails=rollup.name == failing, is_other=is_other) for rollup in self.rollups]
        signed = self._signer.sign(drafts, self._payer, self._other_sender if is_other else self._sender)
        self._payer = self._payer.advance()
        self._sender.record(signed, is_committed=failing is None)
        self._commits += failing is None
        assert isinstance(signed.item, SignedBundle)
        return signed.item

    def _make_leg(self, rollup: Rollup, *, fails: bool, is_other: bool) -> Draft:
        address = self._payer.account.address
        if rollup.is_client:
            demo = load_demo(rollup.name)
            amount = OVERDRAFT if fails else 1
            sender, recipient, sequence = ("alice", "bob", 0) if is_other else ("bob", "alice", self._commits)
            payment = demo.sign_payment(sender, recipient, amount, sequence=sequence, memo=make_binding(address))
            return make_client_leg(rollup.id, address, [payment], demo.PAYMENT_GAS)
        if fails:
            return self._legs.make_failing(rollup, address)
        return self._legs.make_plain(rollup, address, recipient=address[::-1], number=0)


def measure(chains: Sequence[str], *, validators: int, cosmos: Path, reuses_nonces: bool) -> Result:
    """Start a devnet with one executor for each of "solana", "cosmos" and "geth" in `chains`, and send the swaps."""
    commands = {}
    if "solana" in chains:
        commands["solana"] = load_demo("solana").make_command()
    if "cosmos" in chains:
        commands["cosmos"] = load_demo("cosmos").make_command(cosmos)
    rollups = [BUILT_IN, *(f"{name}:{'client' if name in commands else 'geth'}:executors=1" for name in chains)]
    with (
        Devnet(validators, ",".join(rollups), clients=commands, strict=False) as devnet,
        SyncClient(devnet.ready["rpc"]) as client,
    ):
        signer = SwapSigner(client, reuses_nonces=reuses_nonces)
        unexpected = Counter[str]()
        latencies = [_time_swaps(client, signer, [None], unexpected) for _ in range(SINGLE_SWAPS)]
        positions = random.Random(0).sample(range(BURST_SWAPS), BURST_FAILURES)
        failing = dict(zip(positions, cycle(rollup.name for rollup in signer.rollups)))
        seconds = _time_swaps(client, signer, [failing.get(index) for index in range(BURST_SWAPS)], unexpected)
    return Result(1_000 * statistics.median(latencies), BURST_SWAPS / seconds, unexpected)


def _time_swaps(
    client: SyncClient, signer: SwapSigner, failing: Sequence[str | None], unexpected: Counter[str]
) -> float:
    """Send a swap for each entry of `failing`, and return the seconds until all have verified receipts."""
    swaps = [signer.sign(failing_rollup) for failing_rollup in failing]
    started = time.perf_counter()
    client.send_many(swaps)
    for swap, failing_rollup in zip(swaps, failing, strict=True):
        reason = client.wait_and_resend(swap, WAIT_SECONDS).reason
        is_intended = not reason if failing_rollup is None else reason.startswith(f"NO:{failing_rollup}:")
        if not is_intended:
            unexpected[reason or "committed"] += 1
    return time.perf_counter() - started


def main() -> None:
    """Print a row for each network that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("networks", nargs="+", help="solana, cosmos, geth, or several of them with commas")
    parser.add_argument("--cosmos", type=Path, default=DEFAULT_COSMOS, help="the binary of the Cosmos chain")
    parser.add_argument("--validators", type=int, default=4)
    parser.add_argument("--reuse-nonces", action="store_true", help="send all swaps from one account")
    arguments = parser.parse_args()
    rows = []
    for network in arguments.networks:
        result = measure(
            network.split(","),
            validators=arguments.validators,
            cosmos=arguments.cosmos,
            reuses_nonces=arguments.reuse_nonces,
        )
        rows.append(result.to_row(network))
    print(format_table(rows))


if __name__ == "__main__":
    main()
