"""If executors get more bundles than they can decide, nodes delay or refuse the excess, and none times out (O12)."""

import itertools
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.protocol.items.bundle import AccessMode, Equals
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.sdk.client import Client
from sequencer.testing import Checker, Devnet, wait_until
from tests.support.devnet import INIT_TIMING
from tests.support.waiting import pass_virtual_time

EXTERNAL = "left:executors=1,right:executors=1"
MIXED = "left,right:executors=1"
NONCE_KEYS = 8
MAX_SECONDS = 60
POLL_SECONDS = 0.5
FAILING = {3: "left", 6: "right", 9: "left"}
"""Of every ten bundles, these fail on the given rollup."""


@dataclass(frozen=True)
class Case:
    """Bundles that all write the same key on two rollups, and arrive faster than the executors can decide them."""

    count: int
    run_ms: float
    """What an executor needs for each unit of work, such as a run of a leg."""
    rollups: str = EXTERNAL
    validators: int = 4
    is_gossiped: bool = False
    delay_ms: float = 0
    per_poll: int = 50
    """How many new bundles are offered every `POLL_SECONDS`."""


def wait_for_next_poll() -> None:
    """Let some virtual time pass, because each request costs CPU time."""
    end = time.monotonic() + POLL_SECONDS
    wait_until(lambda: time.monotonic() >= end, MAX_SECONDS, "the next poll")


def sign_bundles(devnet: Devnet, count: int) -> list[SignedBundle]:
    with devnet.client() as client:
        genesis = client.fetch_genesis()
        account = Account(client.get_dev_accounts()[0].seed)
    bundles = []
    for number in range(count):
        builder = BundleBuilder(genesis)
        for rollup in ("left", "right"):
            builder.add_leg(
                rollup,
                account,
                operations=[operation("add", "kv/pool", 1)],
                conditions=[Equals("kv/pool", 10**9)] if FAILING.get(number % 10) == rollup else [],
                access=(("kv/pool", AccessMode.WRITE),),
            )
        sequence, nonce_key = divmod(number, NONCE_KEYS)
        bundle = builder.build(account, sequence=sequence, valid_from=0, nonce_key=nonce_key)
        bundles.append(sign_bundle(bundle, [account]))
    return bundles


def send_all(devnet: Devnet, bundles: Sequence[SignedBundle], entries: Sequence[str], per_poll: int) -> None:
    """Spread the bundles over the `entries`, and offer the refused ones again, as a client would."""
    unsent = list(bundles)
    end = time.monotonic() + MAX_SECONDS
    while unsent:
        assert time.monotonic() < end
        refused = []
        for index, node in enumerate(entries):
            due = [signed for signed in unsent[:per_poll] if signed.bundle.nonce_key % len(entries) == index]
            if due:
                refused += send(devnet, due, node)
        unsent = refused + unsent[per_poll:]
        wait_for_next_poll()


def send(devnet: Devnet, bundles: Sequence[SignedBundle], node: str) -> list[SignedBundle]:
    """Submit bundles once, and return those that the node has refused."""
    transactions = [{"item": to_hex(bundle.item_bytes)} for bundle in bundles]
    results = devnet.call(node, "seq_sendTransactions", MAX_SECONDS, transactions=transactions)["results"]
    refused = []
    for bundle, result in zip(bundles, results, strict=True):
        if result["status"] == "rejected":
            assert "QUEUE_FULL" in str(result), result
            refused.append(bundle)
    return refused


def count_outcomes(devnet: Devnet, ids: Sequence[str]) -> Counter[str]:
    """Wait for the outcome of each bundle, and count the commits and the aborts by the first word of their reason."""
    outcomes: Counter[str] = Counter()
    end = time.monotonic() + MAX_SECONDS
    for bundle_id in ids:
        while True:
            receipt = devnet.call("val0", "seq_getTransactionReceipt", id=bundle_id)
            if receipt["status"] in ("committed", "aborted"):
                break
            assert time.monotonic() < end, receipt
            wait_for_next_poll()
        outcomes[(receipt.get("reason") or "COMMIT").partition(":")[0]] += 1
    return outcomes


def check_overload(case: Case) -> None:
    with Devnet(case.validators, case.rollups, full_nodes=int(case.is_gossiped), time="virtual", seed=1) as devnet:
        bundles = sign_bundles(devnet, case.count)
        for node in devnet.nodes:
            devnet.delay(node, case.delay_ms)
        for executor in devnet.executors:
            devnet.cpu_cost(executor, case.run_ms)
        send_all(devnet, bundles, devnet.full_nodes or devnet.validators, case.per_poll)
        outcomes = count_outcomes(devnet, [to_hex(bundle.id) for bundle in bundles])
    assert outcomes == {"COMMIT": case.count * 7 // 10, "NO": case.count * 3 // 10}


def test_O12_burst_for_a_slow_executor_is_decided_without_a_timeout() -> None:
    check_overload(Case(count=150, run_ms=20, rollups=MIXED, validators=1, per_poll=150))


@pytest.mark.release
@pytest.mark.parametrize(
    "case",
    [
        pytest.param(Case(count=250, run_ms=15), id="validators"),
        pytest.param(Case(count=250, run_ms=15, is_gossiped=True), id="gossip"),
        pytest.param(Case(count=250, run_ms=15, per_poll=250), id="one burst"),
        pytest.param(Case(count=250, run_ms=15, delay_ms=200), id="distant validators"),
        pytest.param(Case(count=250, run_ms=15, delay_ms=200, is_gossiped=True), id="distant gossip"),
    ],
)
def test_O12_overload_times_out_no_bundle(case: Case) -> None:
    check_overload(case)


@pytest.mark.release
@pytest.mark.parametrize("delay_ms", [20, 200])
def test_O12_minimum_suits_a_very_slow_executor(delay_ms: float) -> None:
    check_overload(Case(count=100, run_ms=40, rollups=MIXED, delay_ms=delay_ms, per_poll=100))


@pytest.mark.release
def test_O12_slow_executor_behind_four_full_nodes_loses_no_swap_beside_payments() -> None:
    """The gossip takes the executor several seconds, so it must sign many verdicts whenever it gets to run legs."""
    outcomes: Counter[str] = Counter()

    async def transact(client: Client, account: Account, rollups: Sequence[str]) -> None:
        builder = BundleBuilder(client.genesis)
        for rollup in rollups:
            builder.add_leg(rollup, account, [operation("add", "kv/pool", 1)])
        receipt = await client.transact(builder, account, seconds=90)
        outcomes[receipt.reason or "COMMIT"] += 1

    async def send_steadily(node: str, rollups: Sequence[str], payers: Sequence[Account], interval: float) -> None:
        async with Client(devnet.get_url(node)) as client, trio.open_nursery() as nursery:
            await client.fetch_genesis()
            for payer in payers:
                nursery.start_soon(transact, client, payer, rollups)
                await pass_virtual_time(interval)

    async def send_everything(bystander: Account, traders: Sequence[Account]) -> None:
        async with trio.open_nursery() as nursery:
            for index, node in enumerate(devnet.full_nodes):
                payers = list(itertools.islice(itertools.cycle(traders[index::4]), 25))
                nursery.start_soon(send_steadily, node, ["alpha", "gamma"], payers, 0.01)
            await pass_virtual_time(0.5)
            await send_steadily("val0", ["alpha"], [bystander] * 15, interval=1)

    rollups = "alpha:key_value,gamma:key_value:executors=1"
    with Devnet(4, rollups, full_nodes=4, options=INIT_TIMING, time="virtual", seed=1, strict=False) as devnet:
        with devnet.client() as client:
            accounts = [Account(entry.seed) for entry in client.get_dev_accounts() if entry.name.startswith("load")]
        trio.run(pass_virtual_time, 2)
        devnet.cpu_cost("gamma-0", milliseconds=30)
        trio.run(send_everything, accounts[0], accounts[1:])
    assert outcomes == {"COMMIT": 115}


@pytest.mark.release
@pytest.mark.parametrize("has_encrypted_bundles", [False, True])
def test_O12_slow_executors_delay_the_traffic_of_the_checker_but_let_none_time_out(
    has_encrypted_bundles: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not has_encrypted_bundles:
        monkeypatch.setattr("sequencer.testing.checker.workload.ENCRYPTED_ROUNDS", ())
    devnet = Devnet(validators=1, rollups=EXTERNAL, time="virtual", seed=1)
    # The nodes hold a bundle of each of the checker's 256 nonce keys, and these executors decide a few per second.
    with devnet, Checker(devnet, rate=15, recovery_seconds=150) as checker:
        for executor in devnet.executors:
            devnet.cpu_cost(executor, milliseconds=40)
        end = time.monotonic() + 40
        checker.wait(lambda: time.monotonic() > end)
