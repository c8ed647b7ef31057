"""Describe the Ethereum transactions of a block for the devnet's log, from the receipts that a node serves."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypeAlias

from sequencer.api.methods import GET_RAW_BUNDLE
from sequencer.node.http.guard import EVM_PATH_PREFIX
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.item import ItemKind
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.finality import FinalBlock

MAX_LOOKUPS = 16
"""Limit on the items that are looked up for one block. One item for each chain normally finds all receipts."""
MAX_TRANSACTIONS_SHOWN = 200
"""Limit for one block, so that a load test does not flood the terminal."""
Call: TypeAlias = Callable[[str, Any, str], Awaitable[Any]]
"""Calls a node with a method, its parameters and a path."""


async def describe_transactions(call: Call, genesis: Genesis, block: FinalBlock) -> list[str]:
    """Return a line for each transaction that the block executed on an embedded EVM rollup."""
    rollups = genesis.item_rules.evm_rollups
    expected = sum(entry.leaf_count for entry in block.entries if entry.namespace in rollups.values())
    executed = [each for each in block.transactions if each.status in (Status.COMMIT, Status.ABORT)]
    executed.sort(key=lambda each: each.kind == ItemKind.BUNDLE)  # Those are for other rollups, unless encrypted.
    lines: list[str] = []
    seen: set[tuple[str, str]] = set()
    for item in executed[:MAX_LOOKUPS]:
        if len(lines) >= expected:
            break
        report = await call(GET_RAW_BUNDLE.name, ["0x" + item.item_id.hex()], "")
        for leg in report["legs"] if report else ():
            rollup, number = rollups.get(int(leg["chainId"], 16)), leg["blockNumber"]
            if rollup is not None and number is not None and (leg["chainId"], number) not in seen:
                seen.add((leg["chainId"], number))
                name = genesis.get_rollup(rollup).name
                receipts = await call("eth_getBlockReceipts", [number], EVM_PATH_PREFIX + name)
                lines += [format_receipt(name, receipt) for receipt in receipts or ()]
    hidden = len(lines) - MAX_TRANSACTIONS_SHOWN
    return lines if hidden <= 0 else [*lines[:MAX_TRANSACTIONS_SHOWN], f"+{hidden} transactions"]


def format_receipt(rollup: str, receipt: Mapping[str, Any]) -> str:
    """Format a result of `eth_getTransactionReceipt`."""
    fields = [rollup, receipt["transactionHash"], f"from {receipt['from']}", f"{int(receipt['gasUsed'], 16):,} gas"]
    if receipt["status"] != "0x1":
        fields.append("failed")
    elif receipt["contractAddress"]:
        fields.append(f"created {receipt['contractAddress']}")
    return "  ".join(fields)
