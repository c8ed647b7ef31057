"""The `txpool_` methods, which show a rollup's transactions in its pool.

A transaction is *queued* if a lower nonce of its sender is missing, and otherwise *pending*.
"""

from collections.abc import Callable
from typing import TypeAlias

from sequencer.api import ethereum as api
from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.methods import NoParams
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.eth.objects import Json, format_transaction
from sequencer.node.rpc.eth.pool import Pool
from sequencer.protocol.ethereum.transaction import Transaction

TRANSACTION_BYTES = 600
"""The approximate size of a transaction's JSON, apart from the fields whose size varies."""
_Groups: TypeAlias = dict[str, list[Transaction]]


async def get_status(pool: Pool, limits: RpcLimits, params: NoParams) -> Json:
    """Return the numbers of pending and queued transactions."""
    return {name: hex(len(transactions)) for name, transactions in _read_pool(pool).items()}


async def get_content(pool: Pool, limits: RpcLimits, params: NoParams) -> Json:
    """Return the pending and queued transactions by sender and nonce."""
    return _group(_check_size(limits, _read_pool(pool)), format_transaction)


async def get_content_from(pool: Pool, limits: RpcLimits, params: api.AddressParams) -> Json:
    """Return one sender's pending and queued transactions by nonce."""
    found = _check_size(limits, _read_pool(pool, params.address))
    return {
        name: {str(transaction.nonce): format_transaction(transaction) for transaction in found[name]} for name in found
    }


async def inspect(pool: Pool, limits: RpcLimits, params: NoParams) -> Json:
    """Return geth's summary of each transaction by sender and nonce."""
    return _group(_check_size(limits, _read_pool(pool)), _summarize)


def _read_pool(pool: Pool, sender: bytes | None = None) -> _Groups:
    found: _Groups = {"pending": [], "queued": []}
    for transaction, is_executable in pool.list_transactions():
        if sender in (None, transaction.sender):
            found["pending" if is_executable else "queued"].append(transaction)
    return found


def _check_size(limits: RpcLimits, pool: _Groups) -> _Groups:
    size = sum(
        TRANSACTION_BYTES + 2 * len(transaction.raw) for transactions in pool.values() for transaction in transactions
    )
    if size > limits.max_response_bytes:
        remedy = "use txpool_status, txpool_contentFrom or eth_getTransactionByHash"
        message = f"the transactions are too large to list (rpc.limits.max_response_bytes); {remedy}"
        raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "max_response_bytes"})
    return pool


def _group(pool: _Groups, describe: Callable[[Transaction], object]) -> Json:
    groups: Json = {}
    for name, transactions in pool.items():
        senders: dict[str, Json] = {}
        for transaction in transactions:
            senders.setdefault(to_hex(transaction.sender), {})[str(transaction.nonce)] = describe(transaction)
        groups[name] = senders
    return groups


def _summarize(transaction: Transaction) -> str:
    target = to_hex(transaction.to) if transaction.to else "contract creation"
    return f"{target}: {transaction.value} wei + {transaction.gas} gas × {transaction.max_fee_per_gas} wei"
