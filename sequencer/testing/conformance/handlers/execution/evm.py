"""The handlers of embedded EVM rollups, which run transactions on the execution engine and derive aliases."""

from collections.abc import Callable
from dataclasses import replace

from sequencer.api.encoding import to_hex
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.ethereum.cross_chain import compute_alias
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.assets import make_size_key
from sequencer.protocol.items.extensions.evm_bundle import ENCRYPTED_BUDGET
from sequencer.protocol.items.item import check_item
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.testing.conformance.handlers.execution.blocks import finish_block
from sequencer.testing.conformance.vectors import Json, from_hex


def _run_blocks(given: Json) -> Json:
    genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    engine = start_engine(genesis)
    reports = []
    budgets = (ENCRYPTED_BUDGET, *genesis.item_rules.embedded_evm_rollups)
    meter_keys = [f"meter/{budget}/{resource}" for budget in budgets for resource in ("gas", "state")]
    for height, block in enumerate(given["blocks"], 1):
        parent = engine.state.header
        header = replace(
            parent,
            view=height,
            height=height,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=int(block["time_ms"]),
        )
        items = map(from_hex, block["items"])
        engine.begin(header, [(item, check_item(item, genesis.item_rules, verify_ed25519)) for item in items])
        executed = finish_block(engine, block.get("shares", ()), 1)
        system = engine.state.latest.get_state(SYSTEM_NAMESPACE)
        reports.append(
            {
                "results": [{"status": result.status.name, "reason": result.reason} for result in executed.results],
                "system": {key: str(system.get(key) or 0) for key in map(make_size_key, genesis.state_quotas)},
                "meters": {key: to_hex(value) for key in meter_keys if isinstance(value := system.get(key), bytes)},
                "sealed": [_describe_block(engine, sealed) for sealed in executed.evm_blocks],
                "commitment": to_hex(engine.state.commitment.digest),
            }
        )
    return {"blocks": reports}


def _describe_block(engine: ExecutionEngine, block: EvmBlock) -> Json:
    state = engine.state.latest.get_state(block.rollup)
    addresses = [from_hex("0x" + key[2:]) for key, _ in state.get_entries() if key.startswith("a/")]
    return {
        "rollup": block.rollup,
        "number": block.header.number,
        "base_fee": str(block.header.base_fee_per_gas),
        "excess": str(int.from_bytes(block.header.extra_data)),
        "prev_randao": to_hex(block.header.prev_randao),
        "receipts": [
            {"status": int(transaction.is_success), "gas_used": transaction.gas_used}
            for transaction in block.transactions
        ],
        "accounts": {
            to_hex(address): [str(number) for number in read_account(state, address)[:2]] for address in addresses
        },
        "header_state_root": to_hex(block.header.state_root),
        "receipt_root": to_hex(engine.state.latest.get_committed_entry(block.rollup).receipt_root),
    }


def _derive_alias(given: Json) -> Json:
    return {"alias": to_hex(compute_alias(int(given["chain_id"]), from_hex(given["address"])))}


HANDLERS: dict[str, Callable[[Json], Json]] = {"evm_execution": _run_blocks, "evm_aliases": _derive_alias}
