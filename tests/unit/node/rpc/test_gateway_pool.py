"""The gateway's pool keeps a plain transaction until it has run, and the geth source caps what users can ask (A39)."""

from typing import Any
from unittest.mock import Mock

import pytest

from sequencer.api.errors import RpcError
from sequencer.api.results.submissions import BundleStatus
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.eth.gateway import transactions
from sequencer.node.rpc.eth.gateway.transactions import MAX_ATTEMPTS, SKIP_SECONDS, TransactionPool
from sequencer.protocol.ethereum.state import EvmAccount
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS
from tests.support.geth_client import make_source

RICH = EvmAccount(0, 10**18)


def add(pool: TransactionPool, nonce: int, fee: int = 10, gas: int = 21_000, sender: int = 1) -> Transaction:
    unsigned = Transaction(chain_id=1, nonce=nonce, gas=gas, to=bytes(20), max_fee_per_gas=fee)
    pool.add(signed := sign_transaction(unsigned, bytes([sender]) * 32), RICH, 1, 0)
    return signed


def take(pool: TransactionPool, is_committed: bool, now: float = 0, base_fee: int = 1) -> list[int]:
    pool.settle(entries := pool.take(base_fee, max_gas=MAX_WRAPPER_GAS), is_committed, now)
    return [each.transaction.nonce for each in entries]


def test_A39c_transactions_of_a_dropped_wrapper_are_wrapped_again_in_order() -> None:
    pool = TransactionPool()
    for nonce in (2, 0, 4, 1):
        add(pool, nonce, gas=3_000_000)
    assert take(pool, False, base_fee=11) == []
    assert [take(pool, False), take(pool, True), take(pool, True), take(pool, True)] == [[0, 1], [0, 1], [2], []]


def test_W3_single_wrappers_take_one_transaction_each_and_senders_take_turns() -> None:
    pool = TransactionPool()
    first = add(pool, 0)
    second = add(pool, 1)
    pool.add(other := sign_transaction(first, bytes([2]) * 32), RICH, 1, 0)
    wrappers = [[each.transaction for each in pool.take(1, max_gas=MAX_WRAPPER_GAS, is_single=True)] for _ in range(4)]
    assert wrappers == [[first], [other], [second], []]


def test_A39d_small_transaction_overtakes_large_ones_that_wait_for_gas() -> None:
    pool = TransactionPool()
    for sender in range(1, 9):
        add(pool, 0, gas=1_000_000, sender=sender)
    small = add(pool, 0, sender=9)
    assert [entry.transaction for entry in pool.take(1, max_gas=1_000_000)] == [small]


def test_A39d_large_transaction_is_overtaken_by_at_most_its_own_gas() -> None:
    pool = TransactionPool()
    large = add(pool, 0, gas=3 * 21_000)
    for nonce in range(9):
        add(pool, nonce, sender=2)
    assert [len(pool.take(1, max_gas=21_000)) for _ in range(5)] == [1, 1, 1, 0, 0]
    assert [entry.transaction for entry in pool.take(1, max_gas=large.gas)] == [large]


def test_A39d_transactions_that_fit_into_one_wrapper_keep_their_order() -> None:
    pool = TransactionPool()
    sent = [add(pool, 0, gas=1_000_000), add(pool, 1), add(pool, 0, sender=2)]
    assert [entry.transaction for entry in pool.take(1, max_gas=MAX_WRAPPER_GAS)] == sent


def test_A39c_transaction_displaces_only_much_more_gas_from_a_full_pool(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transactions, "MAX_TRANSACTIONS", 2)
    pool = TransactionPool()
    large = [add(pool, 0, sender=sender, gas=MAX_WRAPPER_GAS) for sender in (4, 5)]
    add(pool, 0, sender=2)
    add(pool, 1, sender=2)
    with pytest.raises(RpcError, match="txpool is full"):
        add(pool, 0, sender=3)
    assert pool.departures == {transaction.hash: (BundleStatus.EVICTED, 0) for transaction in large}


def test_A39c_skipped_transaction_is_wrapped_three_times_and_then_reported() -> None:
    pool = TransactionPool()
    signed = add(pool, 0)
    for attempt in range(MAX_ATTEMPTS):
        assert take(pool, True, attempt * SKIP_SECONDS) == [0]
        pool.update(signed.sender, 0, 1, (attempt + 1) * SKIP_SECONDS)
    assert (pool.entries, dict(pool.departures)) == ({}, {signed.hash: (BundleStatus.INADMISSIBLE, 0)})


def test_A39c_only_an_unwrapped_transaction_can_be_replaced() -> None:
    pool = TransactionPool()
    add(pool, 0)
    add(pool, 0, fee=11)
    assert take(pool, True) == [0]
    with pytest.raises(RpcError, match="replacement transaction underpriced"):
        add(pool, 0, fee=100)


def test_A39c_transactions_after_a_gap_cannot_fill_the_pool(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transactions, "MAX_TRANSACTIONS", 4)
    pool = TransactionPool()
    add(pool, 5)
    with pytest.raises(RpcError, match="txpool is full"):
        add(pool, 6)
    add(pool, 0)


async def test_A39_call_on_an_execution_client_cannot_raise_its_gas_limit() -> None:
    async def echo(method: str, params: list[Any]) -> list[Any]:
        return params

    node = Mock()
    node.get_executed_state().is_frozen.return_value = False
    source = make_source(node, echo, RpcLimits(max_call_gas=0x10000))
    call, *_ = await source.read("eth_call", [{"gas": "0xffffff", "Gas": "0xffffff"}, "latest"])
    assert (call["gas"], call.get("Gas")) == ("0x10000", None)
