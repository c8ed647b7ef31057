"""Choose the nonce, the gas and the fees that a client has left out of a transaction."""

from __future__ import annotations

from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.node.rpc.eth import calls
from sequencer.node.rpc.eth.chain import Chain
from sequencer.node.rpc.eth.fees import suggest_tip
from sequencer.node.rpc.eth.objects import Json, format_transaction
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import ACCESS_LIST, LEGACY, Transaction, encode_unsigned


async def complete_call(chain: Chain, call: api.CallObject) -> Transaction:
    """Return an unsigned transaction for the next block, or raise the error of `eth_estimateGas`."""
    gas = call.gas or int(await calls.estimate_gas(chain, api.CallParams(call)), 16)
    base_fee = chain.next_base_fee
    transaction = calls.read_call(call, await chain.get_accounts(None), base_fee, gas, "$.transaction")
    if call.gas_price is None:
        suggested = max(suggest_tip(base_fee), chain.pool.suggest_tip())
        tip = suggested if call.max_priority_fee_per_gas is None else call.max_priority_fee_per_gas
        max_fee = 2 * base_fee + tip if call.max_fee_per_gas is None else call.max_fee_per_gas
        transaction = structs.replace(transaction, max_fee_per_gas=max_fee, max_priority_fee_per_gas=min(tip, max_fee))
    elif not transaction.authorizations:
        transaction = structs.replace(transaction, type=LEGACY if call.access_list is None else ACCESS_LIST)
    if call.nonce is None:
        nonce = await chain.pool.get_pending_nonce(transaction.sender)
    else:
        nonce = call.nonce
    return structs.replace(transaction, chain_id=call.chain_id or chain.rollup.chain_id, nonce=nonce)


async def fill_transaction(chain: Chain, params: api.TransactionParams) -> Json:
    """Return the completed transaction and its encoding, with zeros in place of a signature."""
    transaction = await complete_call(chain, params.transaction)
    raw = encode_unsigned(transaction)
    return {"raw": raw, "tx": format_transaction(structs.replace(transaction, hash=keccak(raw)))}
