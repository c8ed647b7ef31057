"""Find the chain on which a leg's revert began. An outcome names only the leg's own chain."""

from __future__ import annotations

from collections.abc import Sequence

from sequencer.api.encoding import to_hex
from sequencer.cli.tracing.call_tree import TRACER
from sequencer.sdk.errors import ClientError
from sequencer.sdk.evm import Call, EvmClient, Outcome


async def explain_remote_revert(client: EvmClient, calls: Sequence[Call], outcome: Outcome) -> str | None:
    """Return a sentence if a leg passed on the failure of a call on another chain, and the node can trace that leg."""
    index = next((index for index, leg in enumerate(outcome.legs[: len(calls)]) if leg.error), None)
    # A node can trace a simulated leg only alone, without the effects of earlier legs.
    if index is None or (outcome.item is None and index > 0):
        return None
    call = calls[index]
    rollup = client.get_rollup(call.rollup)
    try:
        if outcome.item is None:
            frame = await client.request(
                rollup.name, "debug_traceCall", client.make_call_object(call), "pending", TRACER
            )
        else:
            frame = await client.request(
                rollup.name, "debug_traceTransaction", to_hex(outcome.item.hashes[index]), TRACER
            )
    except ClientError:
        return None
    while frame.get("error") == "execution reverted" and frame.get("calls"):
        last = frame["calls"][-1]
        if "error" not in last or last.get("output") != frame.get("output"):
            break
        frame = last
    if "chainId" not in frame or (chain_id := int(frame["chainId"], 16)) == rollup.chain_id:
        return None
    origin = f"{client.get_rollup(chain_id).name} (chain {chain_id})"
    return f"A call failed on {origin}, so leg {index} reverted on {rollup.name}."
