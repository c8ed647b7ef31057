"""Only the bundle that awaits a dead rollup uses up its time, whatever the nodes go through meanwhile (A8e, A25).

In each test, a *holder* waits for a rollup that gives no verdict. A swap on working rollups queues behind it, and a
payment behind the swap. The swap therefore delays others too, but not for a rollup of its own.
"""

from collections.abc import Iterator
from contextlib import chdir

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import Digest
from sequencer.sdk import Account
from sequencer.sdk.evm import (
    Call,
    EvmClient,
    RevertedError,
    SyncEvmClient,
    WalletBundles,
    WalletCall,
    compile_contracts,
    derive_key,
    get_address,
    wallet,
)
from sequencer.testing import Devnet, wait_until
from tests.guarantees.network import User
from tests.support.repository import ROOT
from tests.support.tools import needs_engine, needs_node

pytestmark = pytest.mark.release

TIMEOUT_TICKS = 48
"""Half of it is enough for an upgrade."""
OPTIONS = (
    *("--param", f"timeout_ticks={TIMEOUT_TICKS}", "--epoch-seconds", "3"),
    *("--retain", "10", "--set", "storage.retain_empty_heights=0"),
)
MAX_SECONDS = 120


def get_status(devnet: Devnet, bundle_id: Digest) -> str:
    return str(devnet.call("val0", "seq_getTransactionReceipt", id=to_hex(bundle_id))["status"])


def count_ticks_left(devnet: Devnet, bundle_id: Digest, node: str = "val0") -> int:
    """Return the ticks until a pending bundle times out if it uses all of them."""
    deadline: int = devnet.call(node, "seq_getBundleReceipt", id=to_hex(bundle_id))["deadline"]
    return deadline - devnet.get_height(node)


class Queue:
    """A holder, a swap and a payment, of which the holder has used half of its time."""

    def __init__(self, devnet: Devnet, *, is_encrypted: bool = False) -> None:
        self._devnet = devnet
        self._user = User(devnet)
        self._is_encrypted = is_encrypted
        devnet.kill("dead-0")
        self._holder = self._order("gamma", "dead", nonce_key=0)
        self._swap = self._order("alpha", "gamma", nonce_key=1)
        self._payment = self._order("alpha", nonce_key=2)
        self.ordered_height = devnet.get_height("val0")
        wait_until(lambda: count_ticks_left(devnet, self._holder.id) <= TIMEOUT_TICKS // 2, MAX_SECONDS, "used ticks")

    def _order(self, *rollups: str, nonce_key: int) -> SignedBundle:
        bundle = self._user.sign_write("kv/held", nonce_key=nonce_key, rollups=rollups)
        with self._devnet.client() as client:
            alice = Account(client.get_dev_accounts()[0].seed)
            client.send(client.encrypt(bundle, alice).signed if self._is_encrypted else bundle)
        wait_until(lambda: get_status(self._devnet, bundle.id) == "pending", MAX_SECONDS, "the bundle to be ordered")
        return bundle

    def check(self, node: str = "val0") -> None:
        """Check that the node knows which bundle has used its time, and that only this one times out."""
        assert count_ticks_left(self._devnet, self._holder.id, node) <= TIMEOUT_TICKS // 2
        assert count_ticks_left(self._devnet, self._swap.id, node) >= TIMEOUT_TICKS - 1
        holder, swap, payment = (
            self._user.wait_for_receipt(bundle, node) for bundle in (self._holder, self._swap, self._payment)
        )
        assert (holder.reason, swap.reason, payment.reason) == ("TIMEOUT:dead", "", "")
        # A bundle that had stopped using ticks would have waited for twice as long. A tick takes at least one block.
        assert holder.decided_height < self.ordered_height + 2 * TIMEOUT_TICKS


@pytest.fixture
def devnet() -> Iterator[Devnet]:
    rollups = "alpha,gamma:key_value:executors=1,dead:key_value:executors=1"
    with Devnet(1, rollups, full_nodes=1, options=OPTIONS, time="virtual", seed=1) as network:
        yield network


def test_R1_used_ticks_survive_a_power_cut_of_all_nodes(devnet: Devnet) -> None:
    queue = Queue(devnet)
    nodes = ("val0", "gamma-0", "full0")
    for node in nodes:
        devnet.power_cut(node)
    for node in nodes:
        devnet.restart(node)
    queue.check()


def test_R2g_node_learns_the_used_ticks_by_state_sync(devnet: Devnet) -> None:
    for node in ("val0", "full0"):  # They would otherwise keep the blocks of the waiting bundles, and replay them.
        devnet.change_setting(node, "storage.abandoned_rollups", ["dead", "gamma"])
    devnet.kill("full0")
    devnet.restart("val0")
    queue = Queue(devnet)
    devnet.restart("full0")
    devnet.wait_until_synced("full0", ["val0"])
    assert devnet.call("full0", "seq_status")["oldest_height"] > queue.ordered_height
    queue.check("full0")


def test_E5d_epochs_end_while_a_rollup_is_dead_and_keep_the_used_ticks(devnet: Devnet) -> None:
    queue = Queue(devnet)
    epoch = devnet.call("val0", "seq_status")["epoch"]
    wait_until(lambda: devnet.call("val0", "seq_status")["epoch"] == epoch + 2, MAX_SECONDS, "two more epochs")
    queue.check()


def test_U4_used_ticks_survive_an_upgrade(devnet: Devnet) -> None:
    queue = Queue(devnet)
    devnet.schedule_upgrade("fee_base=500")
    devnet.wait_for_upgrade()
    queue.check()


def test_H9_encrypted_bundles_use_ticks_like_any_others(devnet: Devnet) -> None:
    Queue(devnet, is_encrypted=True).check()


@pytest.fixture
def compiled_wallet(monkeypatch: pytest.MonkeyPatch) -> None:
    """Compile the contract in advance, because virtual time cannot start the compiler."""
    with chdir(ROOT):
        compiled = compile_contracts(wallet._SOURCE)
    monkeypatch.setattr(wallet, "compile_contracts", lambda _: compiled)


@needs_engine
@needs_node
@pytest.mark.usefixtures("compiled_wallet")
def test_wallet_bundles_use_ticks_like_any_others() -> None:
    chains = ("east", "west", "north")
    payee = b"\x77" * 20
    rollups = ",".join(f"{chain}:evm:executors=1" for chain in chains)
    sent: list[Digest] = []
    outcomes: dict[int, str] = {}

    async def get_account(_: EvmClient, key: bytes) -> bytes:
        return await bundles.get_account("east", get_address(key))

    async def pay(number: int, *targets: str) -> None:
        """Let a user sign payments on these chains and relay them herself."""
        key = derive_key(number)
        calls = [WalletCall(chain, payee, value=10**number) for chain in targets]
        signed = await bundles.sign(calls, key=key, relayer=get_address(key))
        try:
            await bundles.relay(signed, key=key, payer=payer, seconds=MAX_SECONDS)
        except RevertedError as error:
            outcomes[number] = str(error)
        else:
            outcomes[number] = "COMMIT"

    def wait_until_pending(count: int) -> None:
        wait_until(lambda: len(sent) == count and get_status(devnet, sent[-1]) == "pending", MAX_SECONDS, "ordering")

    def check_used_ticks() -> None:
        holder, swap, _ = sent
        wait_until(lambda: count_ticks_left(devnet, holder) <= TIMEOUT_TICKS // 2, MAX_SECONDS, "used ticks")
        assert count_ticks_left(devnet, swap) >= TIMEOUT_TICKS - 1

    async def queue_behind_west(client: EvmClient) -> None:
        client.on_sending = sent.append
        async with trio.open_nursery() as nursery:
            for number, targets in enumerate([("east", "west"), ("east", "north"), ("north",)]):
                nursery.start_soon(pay, number, *targets)
                await trio.to_thread.run_sync(wait_until_pending, number + 1)
            await trio.to_thread.run_sync(check_used_ticks)

    with (
        Devnet(1, rollups, options=OPTIONS[:2], time="virtual", seed=1) as devnet,
        devnet.client() as client,
        SyncEvmClient(devnet.list_urls()) as evm,
    ):
        payer = Account(client.get_dev_accounts()[0].seed)
        bundles = evm.run(WalletBundles.deploy, chains, key=derive_key(3))
        for key in map(derive_key, range(3)):
            account = evm.run(get_account, key)
            evm.send_bundle([Call(chain, account, value=1_000, key=key) for chain in chains])
        devnet.drop("verdicts", sender="west-0")  # The executor still answers the reads that signing needs.
        evm.run(queue_behind_west)
        assert "TIMEOUT:west" in outcomes[0]
        assert (outcomes[1], outcomes[2]) == ("COMMIT", "COMMIT")
        assert [evm.get_balance(chain, payee) for chain in chains] == [10, 0, 110]
