"""Count the views that real validators nullify while they execute hostile EVM programs, and fail unless it is zero.

    uv run python -m scripts.benchmarks.hostile_views [--validators N] [--gas N] [--json]

Each program runs as the initcode of one transaction. Other load on the machine can nullify views as well, so this is
not part of the test suite.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

import httpx
import trio

from scripts.benchmarks.hostile_programs import PROGRAMS
from sequencer.api import methods
from sequencer.api.transactions import RawTransaction
from sequencer.cli.output import print_result
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.evm_bundle import encode_evm_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.parameters import Parameters
from sequencer.sdk.client import Client
from sequencer.testing.bench.network import bench_network
from sequencer.testing.devnet.genesis.evm_genesis import derive_key
from sequencer.testing.devnet.process import NodeProcess, require_running

SLOWEST = ("ecmul", "large_call_input", "own_balance", "small_hashes", "colliding_transient_slots", "logs")
"""The worst programs among those that run without a helper contract."""
WAIT_SECONDS = 300
METRIC = 'sequencer_events_total{event="views_nullified"}'


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--validators", type=int, default=4)
    parser.add_argument("--gas", type=int, default=Parameters().evm_max_item_gas)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with bench_network("erc20", accounts=2, validators=options.validators) as network:
        result = trio.run(measure, network.genesis, network.nodes, options.gas)
        require_running(network.nodes)
    print_result(result, options.json)
    return int(result["views_nullified"] > 0 or result["committed"] < len(SLOWEST))


async def measure(genesis: Genesis, nodes: Sequence[NodeProcess], gas: int) -> dict[str, int]:
    async with Client([node.rpc for node in nodes], genesis) as client:
        await run_initcode(client, 0, b"", 100_000)  # Views are nullified while the validators start.
        nullified, view = await read_views_nullified(nodes), (await client.get_status()).view
        outcomes = [
            await run_initcode(client, nonce, PROGRAMS[name].code, gas) for nonce, name in enumerate(SLOWEST, 1)
        ]
        return {
            "committed": sum(outcomes),
            "views": (await client.get_status()).view - view,
            "views_nullified": await read_views_nullified(nodes) - nullified,
        }


async def run_initcode(client: Client, nonce: int, code: bytes, gas: int) -> bool:
    """Send a contract creation, wait for its receipt and return whether it committed."""
    chain_id = client.genesis.rollups[0].chain_id
    unsigned = Transaction(chain_id=chain_id, nonce=nonce, max_fee_per_gas=MIN_BASE_FEE, gas=gas, data=code)
    signed = sign_transaction(unsigned, derive_key(0))
    await client.request(methods.SEND_TRANSACTION, methods.SendParams(RawTransaction(encode_evm_item([signed.raw]))))
    return (await client.wait_for_final(signed.hash, WAIT_SECONDS)).status is Status.COMMIT


async def read_views_nullified(nodes: Sequence[NodeProcess]) -> int:
    """Return the sum of all validators' counts."""
    async with httpx.AsyncClient(timeout=WAIT_SECONDS, trust_env=False) as http:
        pages = [(await http.get(f"{node.rpc}/metrics")).text for node in nodes]
    return sum(int(float(page.split(METRIC)[1].split()[0])) for page in pages)


if __name__ == "__main__":
    sys.exit(main())
