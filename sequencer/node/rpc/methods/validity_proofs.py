"""Handlers that give a prover the steps and balances of a validity rollup (Z9)."""

from sequencer.api import methods
from sequencer.api.encoding import Amount
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.transactions import read_rollup
from sequencer.api.validity_proofs import (
    MAX_BALANCES_PER_QUERY,
    BalanceInfo,
    ProvenBalancesParams,
    ProvenBalancesResponse,
    UnprovenStepsParams,
    UnprovenStepsResponse,
)
from sequencer.execution.engine.secured_queries import find_final_state
from sequencer.node.rpc.dispatch import CallContext, handles
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.secured_rollups.payments import read_unproven_steps, read_validity
from sequencer.vm.extensions.secured_rollups.payments import count_balances, iterate_balances


@handles(methods.GET_UNPROVEN_STEPS)
async def get_unproven_steps(call: CallContext, params: UnprovenStepsParams) -> UnprovenStepsResponse:
    """Return what the next proof should cover, from the latest system state."""
    rollup = _read_validity_rollup(call, params.rollup)
    return UnprovenStepsResponse.from_unproven_steps(
        read_unproven_steps(call.backend.get_executed_state().system.get, rollup.id)
    )


@handles(methods.GET_PROVEN_BALANCES)
async def get_proven_balances(call: CallContext, params: ProvenBalancesParams) -> ProvenBalancesResponse:
    """Return a page of the balances that this executor had after the last final step."""
    rollup = _read_validity_rollup(call, params.rollup)
    executed = call.backend.get_executed_state(rollup.id)
    if (state := find_final_state(executed, rollup.id)) is None:
        message = "this executor has not run all the steps that await a proof; retry, or ask another executor"
        raise RpcError(ErrorCode.NOT_FOUND, message, {"reason": "pruned"})
    start = params.start or 0
    count = count_balances(rollup, state)
    end = min(start + MAX_BALANCES_PER_QUERY, count)
    balances = (BalanceInfo(key, Amount(amount)) for key, amount in iterate_balances(rollup, state, range(start, end)))
    proven_steps = read_validity(executed.system.get, rollup.id).proven_steps
    return ProvenBalancesResponse(proven_steps, tuple(balances), end if end < count else None)


def _read_validity_rollup(call: CallContext, name: str) -> Rollup:
    rollup = call.backend.amended_genesis.get_rollup(read_rollup(name, call.backend.amended_genesis))
    if not rollup.has_validity_proofs:
        raise DecodeError("$.rollup", "must name a validity rollup")
    return rollup
