"""A rollup returns after all its executors have been away for longer than nodes usually keep blocks (A49)."""

from collections.abc import Callable, Sequence
from typing import Literal

import pytest

from sequencer import sdk
from sequencer.api.mnemonic import derive_key
from sequencer.api.results.state import AccountResponse
from sequencer.node.store.node_store import MIN_RETAIN_BYTES
from sequencer.protocol.ethereum.transaction import Transaction, get_address
from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.wrapper import make_plain_leg
from sequencer.sdk.evm import EvmClient
from sequencer.testing import Devnet, ledger, wait_until
from sequencer.testing.devnet.traffic.signer import EthereumSender
from tests.support.addresses import make_address
from tests.support.geth import needs_geth
from tests.support.tools import needs_engine

RETAINED_HEIGHTS = 10
OPTIONS = ("--retain", str(RETAINED_HEIGHTS), "--set", "storage.retain_empty_heights=0", "--param", "timeout_ticks=12")
MAX_SECONDS = 120
DATA_BYTES = 30_000


class User:
    """Sends bundles to the validator, and returns "COMMIT" or the reason for which each has aborted."""

    def __init__(self, devnet: Devnet) -> None:
        self._devnet = devnet
        self._sender = EthereumSender(derive_key(0))
        with devnet.client() as client:
            self._account = sdk.Account(client.get_dev_accounts()[0].seed)
            self.genesis = client.fetch_genesis()

    def pay_on(self, rollup: str) -> str:
        """Make a payment that needs the verdict of the rollup's executors."""
        builder = sdk.BundleBuilder(self.genesis)
        if self.genesis.get_rollup_by_name(rollup).has_client:
            payment = ledger.make_payment("alice", "bob", 1, sdk.make_binding(self._account.address))
            builder.add_transactions(rollup, self._account, [payment], gas=ledger.PAYMENT_GAS)
        else:
            builder.add_leg(rollup, self._account, [sdk.operation("transfer", "gold", make_address(0), 1)])
        return self._send(builder)

    def send_gold_to(self, rollup: str) -> str:
        """Send one unit from the embedded rollup, which changes the recipient without asking its executors."""
        send = sdk.operation("send", self.genesis.get_rollup_by_name(rollup).id, "gold", make_address(0), 1)
        return self._send(sdk.BundleBuilder(self.genesis).add_leg("alpha", self._account, [send]))

    def send_plain_transaction(self, name: str) -> str:
        """Send an Ethereum transaction that commits without asking the rollup's executors."""
        rollup = self.genesis.get_rollup_by_name(name)
        payment = self._sender.sign_plain(Transaction(chain_id=rollup.chain_id, gas=21_000, to=bytes(20)))
        leg = make_plain_leg(rollup.id, [payment], self._account.address)
        return self._send(sdk.BundleBuilder(self.genesis).add_legs([leg]), no_verdict=True)

    def post_data_until(self, is_done: Callable[[], object]) -> None:
        """Fill the blocks with the data of another rollup."""
        for _ in range(3 * MIN_RETAIN_BYTES // DATA_BYTES):
            if is_done():
                return
            self._send(sdk.BundleBuilder(self.genesis).add_data("feed", self._account, [bytes(DATA_BYTES)]))
            pass_heights(self._devnet, 1)
        pytest.fail("three times retain_bytes of data did not suffice")

    def _send(self, builder: sdk.BundleBuilder, *, no_verdict: bool = False) -> str:
        payer = self._account

        async def sign(account: AccountResponse, nonce_key: int) -> SignedBundle:
            bundle = builder.build(payer, account.pending_sequences[0], account.height, no_verdict=no_verdict)
            return sdk.sign_bundle(bundle, [payer])

        with sdk.SyncClient(self._devnet.get_url("val0"), self.genesis) as client:
            receipt = client.run(lambda inner: inner.transact_with(sign, payer.address, 0, MAX_SECONDS))
        return receipt.reason or "COMMIT"


def pass_heights(devnet: Devnet, count: int) -> None:
    devnet.wait_for_height(["val0"], devnet.get_height("val0") + count, MAX_SECONDS)


def get_oldest_height(devnet: Devnet) -> int:
    return int(devnet.call("val0", "seq_status")["oldest_height"])


def get_warnings(devnet: Devnet) -> list[str]:
    return sorted(devnet.call("val0", "seq_status")["warnings"])


def get_storage_warnings(devnet: Devnet, node: str = "val0") -> list[str]:
    return sorted(code for code in devnet.call(node, "seq_status")["warnings"] if code.startswith("needed_blocks"))


def kill_executors(devnet: Devnet) -> None:
    for name in devnet.executors:
        devnet.wait_for_height([name], devnet.get_height("val0"))
        devnet.kill(name)


def wait_until_working(devnet: Devnet, user: User, rollups: Sequence[str]) -> None:
    for rollup in rollups:
        devnet.wait_for_height([f"{rollup}-0"], devnet.get_height("val0") + 2, MAX_SECONDS)
    wait_until(lambda: all(user.pay_on(rollup) == "COMMIT" for rollup in rollups), MAX_SECONDS, "commits")


def wait_until_pruned(devnet: Devnet, height: int) -> None:
    """Wait until pruning resumes, which shows that all rollups have certified roots above the height."""
    wait_until(lambda: get_oldest_height(devnet) > height, MAX_SECONDS, "pruning")


@pytest.mark.parametrize(
    ("kind", "has_upgrade"),
    [
        ("executors=3", False),
        pytest.param("executors=3", True, marks=pytest.mark.release),
        pytest.param("executors=1:security=optimistic", False, marks=pytest.mark.release),
        pytest.param("executors=1:security=validity", False, marks=[pytest.mark.release, needs_engine]),
    ],
)
def test_A49_rollup_returns_after_transfers_and_a_timeout_in_its_absence(kind: str, has_upgrade: bool) -> None:
    options = (*OPTIONS, "--epoch-seconds", "10")
    with Devnet(1, f"alpha,paid:transfer:{kind}", options=options, time="virtual", seed=1) as devnet:
        user = User(devnet)
        assert user.pay_on("paid") == "COMMIT"
        kill_executors(devnet)
        assert user.send_gold_to("paid") == "COMMIT"
        pass_heights(devnet, 3 * RETAINED_HEIGHTS)
        assert user.send_gold_to("paid") == "COMMIT"
        assert user.pay_on("paid").startswith("TIMEOUT")
        changed_height = devnet.get_height("val0")
        if has_upgrade:
            devnet.schedule_upgrade("idle_ms=400")
            wait_until(lambda: "val0" not in devnet.list_upgrading_nodes(), MAX_SECONDS, "the upgrade")
        pass_heights(devnet, 3 * RETAINED_HEIGHTS)

        devnet.heal()

        if has_upgrade:
            devnet.wait_for_upgrade()
        wait_until_working(devnet, User(devnet), ["paid"])
        wait_until_pruned(devnet, changed_height)


@pytest.mark.release
@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("evm:executors=1", marks=needs_engine),
        pytest.param("evm:executors=1:security=optimistic", marks=needs_engine),
        pytest.param("geth:executors=1", marks=needs_geth),
    ],
)
def test_A49_ethereum_rollup_returns_after_plain_transactions_in_its_absence(kind: str) -> None:
    options = (*OPTIONS, "--param", "idle_ms=100")
    time: Literal["real", "virtual"] = "real" if kind.startswith("geth") else "virtual"
    with Devnet(1, f"alpha,chain:{kind}", options=options, time=time, seed=1 if time == "virtual" else None) as devnet:
        user = User(devnet)
        assert user.send_plain_transaction("chain") == "COMMIT"
        kill_executors(devnet)
        for _ in range(2):
            assert user.send_plain_transaction("chain") == "COMMIT"
            pass_heights(devnet, 5 * RETAINED_HEIGHTS)
        return_height = devnet.get_height("val0")

        devnet.heal()

        wait_until_pruned(devnet, return_height)
        sender = "0x" + get_address(derive_key(0)).hex()
        with sdk.SyncClient(devnet.get_url("chain-0"), user.genesis) as client:
            query = ("chain", "eth_getTransactionCount", sender, "latest")
            wait_until(
                lambda: client.run(lambda inner: EvmClient(inner).request(*query)) == "0x3", MAX_SECONDS, "the nonce"
            )


@pytest.mark.release
def test_A49_client_rollups_return_with_and_without_a_timeout_in_their_absence() -> None:
    rollups = "alpha,book:client:executors=1,quiet:client:executors=1"
    clients = {"book": ledger.COMMAND, "quiet": ledger.COMMAND}
    with Devnet(1, rollups, options=(*OPTIONS, "--param", "idle_ms=100"), clients=clients, strict=False) as devnet:
        user = User(devnet)
        wait_until_working(devnet, user, ["quiet"])
        pass_heights(devnet, 3 * RETAINED_HEIGHTS)  # Its block is then sealed, unlike that of the other rollup.
        wait_until_working(devnet, user, ["book"])
        kill_executors(devnet)
        assert user.pay_on("book").startswith("TIMEOUT")
        changed_height = devnet.get_height("val0")
        pass_heights(devnet, 10 * RETAINED_HEIGHTS)

        devnet.heal()

        wait_until_working(devnet, user, ["book", "quiet"])
        wait_until_pruned(devnet, changed_height)


def test_A49_executor_that_is_far_behind_skips_the_blocks_after_the_last_change() -> None:
    options = (*OPTIONS, "--param", "idle_ms=50")
    with Devnet(1, "alpha,paid:transfer:executors=1", options=options, time="virtual", seed=1) as devnet:
        user = User(devnet)
        kill_executors(devnet)
        assert user.send_gold_to("paid") == "COMMIT"
        pass_heights(devnet, 3 * MAX_SYNC_BLOCKS)

        devnet.heal()

        wait_until_working(devnet, user, ["paid"])
        assert devnet.get_metrics("paid-0")['sequencer_events_total{event="sync_snapshots_installed"}'] >= 1
