"""Explain a leg that was sent or simulated, and reverted because its call to another chain failed."""

from collections.abc import Sequence

from sequencer.api.encoding import to_hex
from sequencer.api.remote_failures import ALL_CHAINS_TRACER, explain_remote_failure, find_failed_chain
from sequencer.sdk.errors import ClientError
from sequencer.sdk.evm import Call, EvmClient, Outcome


async def explain_remote_revert(client: EvmClient, calls: Sequence[Call], outcome: Outcome) -> str | None:
    """Return a sentence that names the other chain on which a leg's failure began.

    The result is None if no leg failed in that way, or if the node cannot trace the leg.
    """
    index = next((index for index, leg in enumerate(outcome.legs[: len(calls)]) if leg.error), None)
    # A node can trace a simulated leg only alone, without the effects of earlier legs.
    if index is None or (outcome.item is None and index > 0):
        return None
    call = calls[index]
    rollup = client.get_rollup(call.rollup)
    try:
        if outcome.item is None:
            frame = await client.request(
                rollup.name, "debug_traceCall", client.make_call_object(call), "pending", ALL_CHAINS_TRACER
            )
        else:
            frame = await client.request(
                rollup.name, "debug_traceTransaction", to_hex(outcome.item.hashes[index]), ALL_CHAINS_TRACER
            )
    except ClientError:
        return None
    chain_id = find_failed_chain(frame)
    if chain_id is None or chain_id == rollup.chain_id:
        return None
    return explain_remote_failure(
        failed_rollup=client.get_rollup(chain_id).name,
        failed_chain_id=chain_id,
        leg_index=index,
        leg_rollup=rollup.name,
    )
