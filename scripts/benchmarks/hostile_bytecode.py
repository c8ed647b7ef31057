"""Measure the gas per CPU second and the longest slice of hostile EVM programs.

    uv run python -m scripts.benchmarks.hostile_bytecode [--gas N] [PROGRAM ...]

The execution engine runs one block per program, with the smallest step budget, so each step is one slice. The steps
include garbage collection, hashing the state and sealing the block. `full_block` consists of ether transfers. A
precompile call of more than 200,000 gas counts as one slice here, although a node runs it on another thread.
"""

from __future__ import annotations

import argparse
import gc
from collections.abc import Mapping, Sequence
from dataclasses import replace
from time import process_time
from typing import NamedTuple

from scripts.benchmarks.harness import BASE_GENESIS, VERIFY, make_child
from scripts.benchmarks.hostile_programs import PROGRAMS, TARGET
from sequencer.api.mnemonic import derive_key
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.node.process import GC_THRESHOLDS
from sequencer.protocol.chain.genesis import Rollup, RollupKind
from sequencer.protocol.chain.kinds import EVM_VM
from sequencer.protocol.ethereum.block import MIN_BASE_FEE, EvmBlock
from sequencer.protocol.ethereum.state import list_account_entries
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.evm_bundle import encode_evm_item
from sequencer.protocol.items.item import check_item
from sequencer.protocol.parameters import Parameters
from sequencer.testing.bench.interpreter import describe_interpreter
from sequencer.testing.devnet.accounts import make_evm_state

CHAIN_ID = 901
TRANSFER_GAS = 21_000


class Measurement(NamedTuple):
    """An executed block and the CPU seconds of each of its steps."""

    block: EvmBlock
    slices: list[float]


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("programs", nargs="*", metavar="PROGRAM", default=[*PROGRAMS, "full_block"])
    parser.add_argument("--gas", type=int, default=Parameters().evm_max_item_gas)
    options = parser.parse_args()
    if unknown := set(options.programs) - {*PROGRAMS, "full_block"}:
        parser.error(f"unknown program {min(unknown)}; choose from {', '.join(PROGRAMS)} and full_block")
    gc.set_threshold(*GC_THRESHOLDS)
    print(describe_interpreter())
    print(f"{'program':30} {'gas':>9} {'Mgas/CPU s':>10} {'slices':>6} {'longest ms':>10}")
    for name in options.programs:
        if name in PROGRAMS:
            block, slices = measure(PROGRAMS[name].contracts, [options.gas])
        else:
            block, slices = measure({}, [TRANSFER_GAS] * (options.gas // TRANSFER_GAS))
        gas = block.header.gas_used
        print(f"{name:30} {gas:9} {gas / sum(slices) / 1e6:10.2f} {len(slices):6} {1e3 * max(slices):10.1f}")


def measure(contracts: Mapping[bytes, bytes], gas_limits: Sequence[int]) -> Measurement:
    """Execute a block with one call to `TARGET` per gas limit."""
    state = make_evm_state()
    for address, code in contracts.items():
        state.update(list_account_entries(address, code=code))
    rollup = Rollup(1, "evm", EVM_VM, RollupKind.EMBEDDED, tuple(sorted(state.items())), chain_id=CHAIN_ID)
    genesis = replace(BASE_GENESIS, rollups=(rollup,))
    key = derive_key(0)
    to = TARGET.to_bytes(20)
    items = []
    for nonce, gas in enumerate(gas_limits):
        transaction = Transaction(chain_id=CHAIN_ID, nonce=nonce, max_fee_per_gas=MIN_BASE_FEE, gas=gas, to=to)
        item = encode_evm_item([sign_transaction(transaction, key).raw])
        items.append((item, check_item(item, genesis.item_rules, VERIFY)))
    engine = ExecutionEngine(genesis)
    engine.begin(make_child(engine.header), items)
    slices = []
    is_done = False
    while not is_done:
        start = process_time()
        is_done = engine.step(1)
        slices.append(process_time() - start)
    start = process_time()
    (block,) = engine.finish().evm_blocks
    return Measurement(block, [*slices, process_time() - start])


if __name__ == "__main__":
    main()
