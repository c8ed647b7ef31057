"""Measure the CPU time of an ERC-20 transfer on anvil, which must be on PATH. `report` compares a validator with it.

Both get the same accounts and signed transactions. anvil receives them in batches of 100 and mines a block after each.
It has no consensus and writes nothing to disk.
"""

import statistics
from collections.abc import Sequence

import psutil

from sequencer.api.contracts import load_contract
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.codec import decode
from sequencer.protocol.items.extensions.evm_bundle import EvmItem
from sequencer.testing.bench import erc20
from sequencer.testing.bench.network import measure_verify_us
from sequencer.testing.devnet.l1.anvil import run_l1_anvil
from sequencer.testing.rpc import call, call_batch

BLOCKS = 30
BLOCK_SIZE = 100


def measure_anvil(rollup: Rollup, keys: Sequence[bytes]) -> float:
    """Return anvil's CPU time per transfer, in Ed25519 verifications."""
    traffic = erc20.TokenTraffic(rollup, keys)
    token = f"0x{erc20.TOKEN_ADDRESS.hex()}"
    items = (traffic.make(number, 1).item_bytes for number in range(BLOCKS * BLOCK_SIZE))
    transactions = [[f"0x{decode(item, EvmItem, 'item').transactions[0].hex()}"] for item in items]
    with run_l1_anvil() as (url, pid):
        call(url, "evm_setIntervalMining", 0)
        call(url, "anvil_setChainId", rollup.chain_id)
        call(url, "anvil_setCode", token, f"0x{load_contract('Token').deployed_bytecode.hex()}")
        call_batch(
            url, "anvil_setBalance", [[f"0x{address.hex()}", hex(erc20.BALANCE)] for address in traffic.addresses], 60
        )
        slots = [
            [token, hex(erc20.get_balance_slot(address)), f"0x{erc20.BALANCE:064x}"] for address in traffic.addresses
        ]
        call_batch(url, "anvil_setStorageAt", slots, 60)
        call(url, "evm_mine")
        start = read_cpu_seconds(pid)
        verify_us = []
        for first in range(0, len(transactions), BLOCK_SIZE):
            sent = call_batch(url, "eth_sendRawTransaction", transactions[first : first + BLOCK_SIZE], 60)
            call(url, "evm_mine")
            verify_us.append(measure_verify_us(12))
        seconds = read_cpu_seconds(pid) - start
        assert call(url, "eth_getTransactionReceipt", sent[-1]["result"])["status"] == "0x1"
    return 1e6 * seconds / len(transactions) / statistics.fmean(verify_us)


def read_cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process and its children."""
    parent = psutil.Process(pid)
    return float(sum(sum(process.cpu_times()[:2]) for process in (parent, *parent.children(recursive=True))))
