"""Detect an ERC-20 transfer that fails by returning false, which the EVM counts as a success."""

from collections.abc import Sequence
from dataclasses import replace

from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.sdk.evm import Call, EvmClient, Outcome

DECLINED = "the token's transfer returned false"
_SELECTORS = (keccak(b"transfer(address,uint256)")[:4], keccak(b"transferFrom(address,address,uint256)")[:4])
_TRANSFER_TOPIC = to_hex(keccak(b"Transfer(address,address,uint256)"))
_FALSE = bytes(32)


def is_transfer(call: Call) -> bool:
    """Return whether a call asks a token for a transfer."""
    return bool(call.to) and call.data.startswith(_SELECTORS)


def check_simulation(calls: Sequence[Call], simulation: Outcome) -> Outcome:
    """Return a simulation, as an abort if a transfer has returned false."""
    pairs = zip(calls, simulation.legs, strict=True)
    return _fail(
        simulation, [index for index, (call, leg) in enumerate(pairs) if is_transfer(call) and leg.output == _FALSE]
    )


async def check_commit(client: EvmClient, calls: Sequence[Call], outcome: Outcome) -> Outcome:
    """Return an outcome, as a failure if a committed transfer has returned false.

    The state can change after a simulation. A receipt lacks the result of a call, but every transfer must emit an
    event, so only a call without one needs a trace.
    """
    declined = []
    for index, (call, digest) in enumerate(zip(calls, outcome.item.hashes if outcome.item else (), strict=False)):
        if not (outcome.is_committed and is_transfer(call)):
            continue
        receipt = (await client.get_receipts(call.rollup, digest))[client.get_rollup(call.rollup).chain_id]
        if not any(log["topics"][:1] == [_TRANSFER_TOPIC] for log in receipt["logs"]):
            trace = await client.request(call.rollup, "debug_traceTransaction", digest, {"tracer": "callTracer"})
            if trace.get("output") == to_hex(_FALSE):
                declined.append(index)
    return _fail(outcome, declined)


def _fail(outcome: Outcome, declined: Sequence[int]) -> Outcome:
    if not (declined and outcome.is_committed):
        return outcome
    legs = tuple(replace(leg, error=DECLINED) if index in declined else leg for index, leg in enumerate(outcome.legs))
    return replace(outcome, is_committed=False, reason=DECLINED, legs=legs)
