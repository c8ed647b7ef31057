"""Waiting for an Ethereum transaction takes a fixed number of requests, on a gateway and through a relay (A39)."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from sequencer.api.encoding import to_hex
from sequencer.api.ethereum import HashParams
from sequencer.node.rpc.eth import queries
from sequencer.node.rpc.eth.chain import EthChain
from sequencer.node.rpc.eth.gateway.reports import RECEIPT_SECONDS
from sequencer.node.rpc.eth.service import REPORT_SECONDS
from sequencer.sdk.connection.transport import Endpoint, Params
from sequencer.sdk.evm import Call, SyncEvmClient, derive_key
from sequencer.testing import Devnet
from tests.support.geth import needs_geth
from tests.support.tools import needs_engine
from tests.support.waiting import pass_virtual_time

pytestmark = needs_engine

NODES = ("left-0", "right-0", "val0")


@dataclass
class Traffic:
    """The calls of the client and the relays, and the seconds by which their answers are late, by method."""

    counts: Counter[str] = field(default_factory=Counter)
    delays: dict[str, float] = field(default_factory=dict)


@pytest.fixture
def traffic(monkeypatch: pytest.MonkeyPatch) -> Traffic:
    recorded = Traffic()
    original = Endpoint.call

    async def call(endpoint: Endpoint, method: str, parameters: Params, path: str = "") -> Any:
        recorded.counts[method] += 1
        result = await original(endpoint, method, parameters, path)
        if method in recorded.delays:
            await pass_virtual_time(recorded.delays[method])
        return result

    monkeypatch.setattr(Endpoint, "call", call)
    return recorded


@pytest.fixture
def devnet() -> Iterator[Devnet]:
    with Devnet(1, "left:evm:executors=1,right:evm:executors=1,inner:evm", time="virtual", seed=1) as network:
        network.delay("val0", 300)
        yield network


def make_payment(rollup: str, sender: int = 0, nonce: int | None = None) -> Call:
    return Call(rollup, bytes([7]) * 20, key=derive_key(sender), value=1, gas=50_000, nonce=nonce)


def pay_and_ask_once(devnet: Devnet, node: str, rollup: str) -> None:
    with SyncEvmClient(devnet.get_url(node)) as client:
        item = client.sign_transaction(make_payment(rollup))
        client.submit(item)
        assert client.request(rollup, "eth_getTransactionReceipt", item.id)["transactionHash"] == to_hex(item.id)


def test_first_call_returns_the_receipt_after_one_read(devnet: Devnet, monkeypatch: pytest.MonkeyPatch) -> None:
    reads = Counter[bytes]()
    original = queries.get_receipt

    async def get_receipt(chain: EthChain, params: HashParams) -> Any:
        reads[params.hash] += 1
        return await original(chain, params)

    monkeypatch.setattr(queries, "get_receipt", get_receipt)
    for node in NODES:
        pay_and_ask_once(devnet, node, "left")
        with SyncEvmClient(devnet.get_url(node)) as client:
            for rollup in ("left", "inner"):
                (transaction,) = client.sign_transaction(make_payment(rollup, NODES.index(node))).transactions
                assert client.request(rollup, "eth_sendRawTransactionSync", transaction.raw)["status"] == "0x1"
    assert list(reads.values()) == [1] * 9


@needs_geth
@pytest.mark.release
def test_first_call_returns_the_receipt_on_geth() -> None:
    options = ["--set", "rpc.limits.max_request_seconds=20"]
    with Devnet(1, "left:geth:executors=1", options=options, time="real") as devnet:
        for node in ("left-0", "val0"):
            pay_and_ask_once(devnet, node, "left")


def test_unknown_or_queued_transaction_gets_null_before_a_payment_commits(devnet: Devnet) -> None:
    with SyncEvmClient(devnet.get_url("val0")) as client:
        queued = client.sign_transaction(make_payment("left", sender=1, nonce=1))
        payment = client.sign_transaction(make_payment("left"))
        client.submit(queued)
        client.submit(payment)
        for digest in (queued.id, bytes(32)):
            assert client.request("left", "eth_getTransactionReceipt", digest) is None
        assert client.request("left", "seq_getRawBundle", payment.id)["status"] == "pending"


def test_client_asks_once_for_the_outcome_of_a_transaction_or_bundle(devnet: Devnet, traffic: Traffic) -> None:
    for node, max_reports, max_receipts in (("left-0", 0, 1), ("right-0", 3, 3), ("val0", 9, 3)):
        with SyncEvmClient(devnet.get_url(node)) as client:
            traffic.counts.clear()
            client.transact(make_payment("left"))
            outcome = client.send_bundle([make_payment(rollup) for rollup in ("left", "right", "inner")])
            assert all(leg.gas_used for leg in outcome.legs)
            assert traffic.counts["seq_getRawBundle"] == 2
            assert traffic.counts["executor_getBundle"] <= max_reports
            assert 0 < traffic.counts["executor_getReceipt"] <= max_receipts


@pytest.mark.parametrize(
    ("method", "seconds", "max_calls"),
    [
        ("executor_getBundle", REPORT_SECONDS + 1, 4),  # A relay asks before and after each held call.
        ("executor_getReceipt", RECEIPT_SECONDS + 2, 2),
        ("eth_sendRawTransaction", 6, 2),
    ],
)
def test_slow_answer_of_an_executor_is_requested_again_only_in_the_clients_next_turn(
    devnet: Devnet, traffic: Traffic, method: str, seconds: float, max_calls: int
) -> None:
    traffic.delays[method] = seconds
    with SyncEvmClient(devnet.get_url("val0")) as client:
        client.transact(make_payment("left"), seconds=20)
    assert 0 < traffic.counts[method] <= max_calls


def test_receipt_that_arrives_after_the_end_of_the_wait_is_relayed(devnet: Devnet, traffic: Traffic) -> None:
    traffic.delays["executor_getReceipt"] = 6
    pay_and_ask_once(devnet, "val0", "left")
    assert traffic.counts["executor_getReceipt"] == 1


def test_client_with_one_node_awaits_a_slow_report_on_a_bundle_of_two_signers(devnet: Devnet, traffic: Traffic) -> None:
    traffic.delays["seq_getRawBundle"] = 5
    with SyncEvmClient(devnet.get_url("left-0")) as client:
        client.send_bundle([make_payment("left"), make_payment("right", sender=1)], seconds=20)
    assert traffic.counts["seq_getRawBundle"] == 1
