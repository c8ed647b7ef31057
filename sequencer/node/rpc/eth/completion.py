"""Choose the nonce, the gas and the fees that a client has left out of a transaction."""

from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.node.rpc.eth import calls
from sequencer.node.rpc.eth.chain import EthChain
from sequencer.node.rpc.eth.fees import suggest_tip
from sequencer.node.rpc.eth.objects import Json, format_transaction
from sequencer.node.rpc.eth.pool import Pool
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import ACCESS_LIST, LEGACY, Transaction, encode_unsigned


async def complete_call(chain: EthChain, call: api.CallObject) -> Transaction:
    """Return an unsigned transaction for the next block, or raise the error of `eth_estimateGas`."""
    gas = call.gas or int(await calls.estimate_gas(chain, api.CallParams(call)), 16)
    return await choose_nonce_and_fees(
        call, gas=gas, base_fee=chain.next_base_fee, pool=chain.pool, chain_id=chain.rollup.chain_id
    )


async def choose_nonce_and_fees(
    call: api.CallObject, *, gas: int, base_fee: int, pool: Pool, chain_id: int
) -> Transaction:
    """Return an unsigned transaction with this gas limit, for a block with this base fee in wei."""
    transaction = calls.read_call(call, {}, base_fee, gas, "$.transaction")
    if call.gas_price is None:
        suggested = max(suggest_tip(base_fee), pool.suggest_tip())
        tip = suggested if call.max_priority_fee_per_gas is None else call.max_priority_fee_per_gas
        max_fee = 2 * base_fee + tip if call.max_fee_per_gas is None else call.max_fee_per_gas
        transaction = structs.replace(transaction, max_fee_per_gas=max_fee, max_priority_fee_per_gas=min(tip, max_fee))
    elif not transaction.authorizations:
        transaction = structs.replace(transaction, type=LEGACY if call.access_list is None else ACCESS_LIST)
    if call.nonce is None:
        nonce = await pool.get_pending_nonce(transaction.sender)
    else:
        nonce = call.nonce
    return structs.replace(transaction, chain_id=call.chain_id or chain_id, nonce=nonce)


async def fill_transaction(chain: EthChain, params: api.TransactionParams) -> Json:
    """Complete a transaction without signing it (`eth_fillTransaction`)."""
    return format_unsigned(await complete_call(chain, params.transaction))


def format_unsigned(transaction: Transaction) -> Json:
    """Return a transaction and its encoding, with zeros in place of a signature."""
    raw = encode_unsigned(transaction)
    return {"raw": raw, "tx": format_transaction(structs.replace(transaction, hash=keccak(raw)))}
