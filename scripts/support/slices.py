"""Execute a block of EVM calls in the smallest possible steps, and measure the CPU time of each."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from time import process_time
from typing import NamedTuple

from scripts.support.hostile_programs import TARGET
from sequencer.api.mnemonic import derive_key
from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.ethereum.block import MIN_BASE_FEE, EvmBlock
from sequencer.protocol.ethereum.state import list_account_entries
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.extensions.evm_bundle import encode_evm_item
from sequencer.protocol.items.item import check_item
from sequencer.testing.devnet.network import DevnetConfig, generate_network

_BLOCK_MS = 100


class Measurement(NamedTuple):
    """An executed block and the CPU seconds of each of its steps."""

    block: EvmBlock
    slices: list[float]


def measure_slices(contracts: Mapping[bytes, bytes], gas_limits: Sequence[int]) -> Measurement:
    """Execute a block with one call to `TARGET` per gas limit, on a chain with this code at each address."""
    genesis = _make_genesis(contracts)
    (rollup,) = genesis.rollups
    key = derive_key(0)
    items = []
    for nonce, gas in enumerate(gas_limits):
        transaction = Transaction(
            chain_id=rollup.chain_id, nonce=nonce, max_fee_per_gas=MIN_BASE_FEE, gas=gas, to=TARGET.to_bytes(20)
        )
        item = encode_evm_item([sign_transaction(transaction, key).raw])
        items.append((item, check_item(item, genesis.item_rules, verify_ed25519)))
    engine = start_engine(genesis)
    engine.begin(_make_child(engine.state.header), items)
    slices = []
    is_done = False
    while not is_done:
        start = process_time()
        is_done = engine.step(1)
        slices.append(process_time() - start)
    start = process_time()
    (block,) = engine.finish().evm_blocks
    return Measurement(block, [*slices, process_time() - start])


def _make_genesis(contracts: Mapping[bytes, bytes]) -> Genesis:
    genesis = generate_network(DevnetConfig(validators=1, rollups="evm:evm", seed=1)).genesis
    (rollup,) = genesis.rollups
    state = dict(rollup.state)
    for address, code in contracts.items():
        state.update(list_account_entries(address, code=code))
    return replace(genesis, rollups=(replace(rollup, state=tuple(sorted(state.items()))),))


def _make_child(parent: BlockHeader) -> BlockHeader:
    return BlockHeader(
        epoch=parent.epoch,
        view=parent.view + 1,
        height=parent.height + 1,
        parent_view=parent.view,
        parent_digest=parent.digest,
        time_ms=parent.time_ms + _BLOCK_MS,
        flags=0,
        cut=parent.cut,
    )
