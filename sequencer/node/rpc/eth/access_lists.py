"""`eth_createAccessList`, which lists the accounts and storage slots that a transaction uses (EIP-2930)."""

import msgspec
from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.node.rpc.eth.calls import open_next_block
from sequencer.node.rpc.eth.chain import EthChain, in_execution_slot, make_error
from sequencer.node.rpc.eth.objects import Json, format_access_list
from sequencer.node.rpc.eth.tracing.recorder import Recorder
from sequencer.protocol.ethereum.transaction import AccessList, Transaction
from sequencer.vm.extensions.ethereum.execution import PRECOMPILES, Tracer

MAX_ROUNDS = 8
"""The most runs of a call in the search for its access list.

A list changes the remaining gas, which can change what the code accesses, so the call runs until it is stable.
"""
UNSTABLE_ERROR = f"the transaction accesses new state in each of {MAX_ROUNDS} runs; write its access list by hand"


class _Account(msgspec.Struct):
    storage: dict[str, str] = {}


@in_execution_slot
async def create_access_list(chain: EthChain, params: api.CallParams) -> Json:
    """Return the access list of a transaction in the next block, and the gas that it uses with that list."""
    tracer = Tracer(False, '{"tracer":"prestateTracer"}', chain.limits.max_trace_bytes)
    state = await open_next_block(chain, params.block, params.overrides, params.block_overrides)
    transaction = state.read(params.transaction, state.chain.max_gas)
    for _ in range(MAX_ROUNDS):
        savepoint = state.savepoint()
        execution = await Recorder(chain).trace_call(state, transaction, tracer)
        state.revert(savepoint)
        access_list = extend_list(transaction, execution.trace, state.environment.coinbase)
        if access_list == transaction.access_list:
            error = {} if execution.error is None else {"error": execution.error}
            return {"accessList": format_access_list(access_list), "gasUsed": hex(execution.gas_used), **error}
        transaction = structs.replace(transaction, access_list=access_list)
        state.check(transaction, transaction.gas)
    raise make_error(UNSTABLE_ERROR)


def extend_list(transaction: Transaction, prestate: bytes, coinbase: bytes) -> AccessList:
    """Add what the transaction accessed to its list. An account that is warm anyway is added only for its slots."""
    warm = {transaction.sender, transaction.to or transaction.created_address, coinbase, *PRECOMPILES}
    warm.update(authorization.authority for authorization in transaction.authorizations)
    entries: dict[bytes, dict[bytes, None]] = {}
    for address, keys in transaction.access_list:
        entries.setdefault(address, {}).update(dict.fromkeys(keys))
    for text, account in msgspec.json.decode(prestate, type=dict[str, _Account]).items():
        if (address := bytes.fromhex(text[2:])) not in warm or account.storage:
            entries.setdefault(address, {}).update(dict.fromkeys(bytes.fromhex(key[2:]) for key in account.storage))
    return tuple((address, tuple(keys)) for address, keys in entries.items())
