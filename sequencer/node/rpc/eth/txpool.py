"""The `txpool_` methods, which show a rollup's transactions in this node's mempool, including the legs of bundles.

A transaction is *queued* if a lower nonce of its sender is missing, and otherwise *pending*.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from sequencer.api import ethereum as api
from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.methods import NoParams
from sequencer.node.rpc.eth.chain import Chain
from sequencer.node.rpc.eth.objects import Json, format_transaction
from sequencer.protocol.ethereum.transaction import Transaction

TRANSACTION_BYTES = 600
"""About the JSON of a transaction, apart from the fields whose size varies."""
_Pool: TypeAlias = dict[str, list[Transaction]]


async def get_status(chain: Chain, params: NoParams) -> Json:
    """Return the numbers of pending and queued transactions."""
    return {name: hex(len(transactions)) for name, transactions in _read_pool(chain).items()}


async def get_content(chain: Chain, params: NoParams) -> Json:
    """Return the pending and queued transactions by sender and nonce."""
    return _group(_check_size(chain, _read_pool(chain)), format_transaction)


async def get_content_from(chain: Chain, params: api.AddressParams) -> Json:
    """Return one sender's pending and queued transactions by nonce."""
    pool = _check_size(chain, _read_pool(chain, params.address))
    return {name: {str(each.nonce): format_transaction(each) for each in pool[name]} for name in pool}


async def inspect(chain: Chain, params: NoParams) -> Json:
    """Return geth's summary of each transaction by sender and nonce."""
    return _group(_check_size(chain, _read_pool(chain)), _summarize)


def _read_pool(chain: Chain, sender: bytes | None = None) -> _Pool:
    pool: _Pool = {"pending": [], "queued": []}
    gaps: dict[bytes, int] = {}
    for each in chain.backend.list_pending_transactions(chain.rollup.id):
        if sender in (None, each.sender):
            if each.sender not in gaps:
                gaps[each.sender] = chain.backend.get_pending_nonce(chain.rollup.id, each.sender)
            pool["pending" if each.nonce < gaps[each.sender] else "queued"].append(each)
    return pool


def _check_size(chain: Chain, pool: _Pool) -> _Pool:
    size = sum(TRANSACTION_BYTES + 2 * len(each.raw) for transactions in pool.values() for each in transactions)
    if size > chain.limits.max_response_bytes:
        remedy = "use txpool_status, txpool_contentFrom or eth_getTransactionByHash"
        message = f"the transactions are too large to list (rpc.limits.max_response_bytes); {remedy}"
        raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "max_response_bytes"})
    return pool


def _group(pool: _Pool, describe: Callable[[Transaction], object]) -> Json:
    groups: Json = {}
    for name, transactions in pool.items():
        senders: dict[str, Json] = {}
        for each in transactions:
            senders.setdefault(to_hex(each.sender), {})[str(each.nonce)] = describe(each)
        groups[name] = senders
    return groups


def _summarize(transaction: Transaction) -> str:
    target = to_hex(transaction.to) if transaction.to else "contract creation"
    return f"{target}: {transaction.value} wei + {transaction.gas} gas × {transaction.max_fee_per_gas} wei"
