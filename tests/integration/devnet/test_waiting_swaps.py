"""A user's bundles commit although their executor restarts or is busy, if nobody else waits for them (A14, A25)."""

import time
from collections.abc import Sequence

import pytest

from sequencer import sdk
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.replica.executors.speculative_execution import RUNS_PER_SLICE
from sequencer.testing import Devnet, ledger, wait_until
from sequencer.testing.devnet.traffic.signer import EthereumSender, TrafficPayer, TrafficSigner
from tests.support.addresses import make_address
from tests.support.geth import needs_geth

EXECUTOR = "gamma-0"
SWAP = ("alpha", "gamma")
OUTAGE_SECONDS = 7
MAX_SECONDS = 60


class User:
    """Signs bundles that all pay from the same accounts, so that each queues behind the previous one."""

    def __init__(self, client: sdk.SyncClient) -> None:
        self.account = sdk.Account(client.get_dev_accounts()[0].seed)
        self._genesis = client.fetch_genesis()
        self._payer = TrafficPayer(self.account, nonce_key=0, sequence=0)
        self._sender = EthereumSender(derive_key(0))

    def sign(self, rollups: Sequence[str]) -> SignedBundle:
        payments = [self._make_payment(self._genesis.get_rollup_by_name(name)) for name in rollups]
        signed = TrafficSigner(self._genesis).sign(payments, self._payer, self._sender)
        self._payer = self._payer.advance()
        self._sender.record(signed, is_committed=True)
        assert isinstance(signed.item, SignedBundle)
        return signed.item

    def _make_payment(self, rollup: Rollup) -> Leg | Transaction:
        if rollup.chain_id:
            return Transaction(chain_id=rollup.chain_id, gas=100_000, to=bytes([7]) * 20, value=1)
        builder = sdk.BundleBuilder(self._genesis)
        if rollup.has_client:
            payment = ledger.make_payment("alice", "bob", 1, sdk.make_binding(self.account.address))
            builder.add_transactions(rollup.name, self.account, [payment], gas=ledger.PAYMENT_GAS)
        else:
            builder.add_leg(rollup.name, self.account, [sdk.operation("transfer", "gold", make_address(0), 1)])
        (leg,) = builder.build(self.account, sequence=0, valid_from=0).legs
        return leg


def swap_during_outage(devnet: Devnet, count: int, *, is_encrypted: bool = False) -> list[str]:
    """Send swaps while the executor is down, restart it, and return "COMMIT" or the reason of each abort."""
    with devnet.client() as client:
        user = User(client)
        swaps = [user.sign(SWAP) for _ in range(count)]
        devnet.kill(EXECUTOR)
        client.send_many([client.encrypt(swap, user.account).signed if is_encrypted else swap for swap in swaps])
        end = time.monotonic() + OUTAGE_SECONDS
        wait_until(lambda: time.monotonic() >= end, MAX_SECONDS, "the end of the outage")
        outage_height = devnet.get_height("val0")
        devnet.restart(EXECUTOR)
        receipts = [client.wait_for_final(swap.id, MAX_SECONDS) for swap in swaps]
    # Swaps that had waited in the mempool could not have timed out.
    assert all(receipt.height < outage_height for receipt in receipts)
    return [receipt.reason or "COMMIT" for receipt in receipts]


@pytest.mark.parametrize(("count", "is_encrypted"), [(1, False), (10, False), (10, True)])
def test_A25_restart_of_an_executor_after_seven_seconds_loses_no_swap(count: int, is_encrypted: bool) -> None:
    with Devnet(1, time="virtual", seed=1) as devnet:
        assert swap_during_outage(devnet, count, is_encrypted=is_encrypted) == ["COMMIT"] * count


@pytest.mark.release
@pytest.mark.parametrize("kind", ["client", pytest.param("geth", marks=needs_geth)])
def test_A25_restart_of_an_executor_and_its_client_after_seven_seconds_loses_no_swap(kind: str) -> None:
    clients = {"gamma": ledger.COMMAND} if kind == "client" else {}
    with Devnet(1, f"alpha,gamma:{kind}:executors=1", clients=clients) as devnet:
        assert swap_during_outage(devnet, 10) == ["COMMIT"] * 10


def test_A14j_verdicts_of_a_busy_executor_reach_the_log_after_each_slice() -> None:
    slices = 4
    with Devnet(1, time="virtual", seed=1) as devnet, devnet.client() as client:
        user = User(client)
        payments = [user.sign(["gamma"]) for _ in range(slices * RUNS_PER_SLICE)]
        devnet.cpu_cost(EXECUTOR, 30)
        client.send_many(payments)
        receipts = [client.wait_for_final(payment.id, MAX_SECONDS) for payment in payments[::RUNS_PER_SLICE]]
    assert not any(receipt.reason for receipt in receipts)
    assert len({receipt.decided_height for receipt in receipts}) == slices
