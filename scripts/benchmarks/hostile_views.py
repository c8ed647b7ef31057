"""Count the views that real validators nullify while they execute hostile EVM programs, and fail unless it is zero.

    uv run python -m scripts.benchmarks.hostile_views [--validators N] [--gas N] [--json]

Each program runs as the initcode of one transaction on a default devnet. A transfer on another rollup follows it at
once, and the report has the longest time that one of them took. Validators that share cores slow each other down, so
it also has the most CPU time that a validator used meanwhile. Other load on the machine can nullify views as well, so
this is not part of the test suite.
"""

from __future__ import annotations

import argparse
import sys

import psutil
import trio

from scripts.benchmarks.hostile_programs import PROGRAMS
from sequencer.api import methods
from sequencer.api.mnemonic import derive_key
from sequencer.api.transactions import RawTransaction
from sequencer.cli.output import print_result
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.evm_bundle import encode_evm_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.parameters import Parameters
from sequencer.sdk.builder import Account, BundleBuilder, operation
from sequencer.sdk.client import Client
from sequencer.testing.devnet.api import Devnet

SLOWEST = ("p256_verify", "bls_g1_msm", "large_hashes", "ecmul", "ecpairing", "colliding_transient_slots", "logs")
"""The worst programs among those that run without a helper contract."""
WAIT_SECONDS = 300
METRIC = 'sequencer_events_total{event="views_nullified"}'


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--validators", type=int, default=4)
    parser.add_argument("--gas", type=int, default=Parameters().evm_max_item_gas)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with Devnet(options.validators) as devnet:
        result = trio.run(measure, devnet, options.gas)
    print_result(result, options.json)
    return int(result["views_nullified"] > 0 or result["committed"] < len(SLOWEST))


async def measure(devnet: Devnet, gas: int) -> dict[str, float]:
    processes = [psutil.Process(devnet.get_pid(name)) for name in devnet.validators]
    async with Client(devnet.get_url("val0")) as client:
        genesis, entry = await client.fetch_genesis(), (await client.get_dev_accounts())[0]
        account, committed, delays, cpu_seconds = Account(entry.seed), 0, [], []
        transfer = BundleBuilder(genesis).add_leg("alpha", account, [operation("transfer", "gold", bytes(32), 1)])
        await client.transact(transfer, account)  # Views are nullified while the validators start.
        nullified, view = count_views_nullified(devnet), (await client.get_status()).view
        for nonce, name in enumerate(SLOWEST):
            cpu_before = [sum(each.cpu_times()[:2]) for each in processes]
            digest = await send_initcode(client, nonce, PROGRAMS[name].code, gas)
            start = trio.current_time()
            await client.transact(transfer, account, seconds=WAIT_SECONDS)
            delays.append(trio.current_time() - start)
            cpu_seconds += [sum(each.cpu_times()[:2]) - at for each, at in zip(processes, cpu_before, strict=True)]
            committed += (await client.wait_for_final(digest, WAIT_SECONDS)).status is Status.COMMIT
        return {
            "committed": committed,
            "max_transfer_seconds": round(max(delays), 2),
            "max_cpu_seconds": round(max(cpu_seconds), 2),
            "views": (await client.get_status()).view - view,
            "views_nullified": count_views_nullified(devnet) - nullified,
        }


async def send_initcode(client: Client, nonce: int, code: bytes, gas: int) -> bytes:
    """Send a contract creation to the first EVM rollup, and return its hash once it is in a batch."""
    chain_id = min(client.genesis.item_rules.evm_rollups)
    unsigned = Transaction(chain_id=chain_id, nonce=nonce, max_fee_per_gas=10 * MIN_BASE_FEE, gas=gas, data=code)
    signed = sign_transaction(unsigned, derive_key(0))
    await client.request(methods.SEND_TRANSACTION, methods.SendParams(RawTransaction(encode_evm_item([signed.raw]))))
    return signed.hash


def count_views_nullified(devnet: Devnet) -> int:
    """Return the sum of all validators' counts."""
    return sum(int(devnet.get_metrics(name)[METRIC]) for name in devnet.validators)


if __name__ == "__main__":
    sys.exit(main())
