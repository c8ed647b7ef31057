"""A user who signs a payment again after a timeout pays once, and no stranger can send her first attempt."""

from collections.abc import Callable, Iterator
from contextlib import chdir

import pytest
import trio

from sequencer.sdk import Account, LocalError
from sequencer.sdk.evm import (
    Call,
    RevertedError,
    SignedWalletBundle,
    SyncEvmClient,
    WalletBundles,
    WalletCall,
    compile_contracts,
    derive_key,
    get_address,
    wallet,
)
from sequencer.testing import Devnet
from tests.support.repository import ROOT
from tests.support.retry_loops import load_retry_loops
from tests.support.tools import needs_node
from tests.support.waiting import pass_virtual_time

pytestmark = [pytest.mark.release, needs_node]

CHAINS = ("east", "west")
OWNER, RELAYER, STRANGER = map(derive_key, range(3))
PAYEE = b"\x77" * 20
SECONDS = 120


@pytest.fixture(scope="module")
def compiled() -> dict[str, bytes]:
    """Compile the contract in advance, because virtual time cannot start the compiler."""
    with chdir(ROOT):
        return compile_contracts(wallet._SOURCE)


@pytest.fixture(params=[50, 300])
def devnet(request: pytest.FixtureRequest) -> Iterator[Devnet]:
    with Devnet(1, "east:evm:executors=1,west:evm:executors=1", time="virtual", seed=1, strict=False) as network:
        for node in network.nodes:
            network.delay(node, request.param)
        yield network


def time_out(devnet: Devnet, send: Callable[[], object]) -> None:
    """Make a bundle time out, and let its rollup recover."""
    with devnet.drop("verdicts", sender="west-0"), pytest.raises(RevertedError, match="TIMEOUT"):
        send()
    trio.run(pass_virtual_time, 10)


def test_wallet_bundle_that_has_timed_out_is_replaced_by_its_retry(
    compiled: dict[str, bytes], devnet: Devnet, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sign() -> SignedWalletBundle:
        calls = [WalletCall(chain, PAYEE, value=5) for chain in CHAINS]
        return evm.run(lambda _: bundles.sign(calls, key=OWNER, relayer=get_address(RELAYER)))

    def relay(signed: SignedWalletBundle, key: bytes) -> None:
        evm.run(lambda _: bundles.relay(signed, key=key, payer=payer, seconds=SECONDS))

    monkeypatch.setattr(wallet, "compile_contracts", lambda _: compiled)
    with devnet.client() as client, SyncEvmClient(devnet.list_urls()) as evm:
        payer = Account(client.get_dev_accounts()[0].seed)
        bundles = evm.run(WalletBundles.deploy, CHAINS, key=RELAYER)
        account = evm.run(lambda _: bundles.get_account("east", get_address(OWNER)))
        evm.send_bundle([Call(chain, account, value=100, key=OWNER) for chain in CHAINS])
        first = sign()
        time_out(devnet, lambda: relay(first, RELAYER))
        retry = sign()
        relay(retry, RELAYER)
        with pytest.raises(RevertedError, match="replaced"):
            relay(first, RELAYER)
        assert [evm.get_balance(chain, PAYEE) for chain in CHAINS] == [5, 5]
        assert evm.run(lambda _: bundles.get_status(first.bundle)) == "replaced"
        assert evm.run(lambda _: bundles.get_status(retry.bundle)) == "executed"


@pytest.mark.parametrize("signs_again", [False, True])
def test_loop_of_the_guide_pays_once_and_a_stranger_cannot_relay_the_aborted_wallet_bundle(
    compiled: dict[str, bytes], devnet: Devnet, monkeypatch: pytest.MonkeyPatch, signs_again: bool
) -> None:
    def relay(signed: SignedWalletBundle, key: bytes) -> None:
        evm.run(lambda _: bundles.relay(signed, key=key, payer=payer, seconds=SECONDS))

    def attempt() -> None:
        if signs_again:
            relay(
                evm.run(
                    lambda _: bundles.sign(calls, key=OWNER, relayer=get_address(RELAYER), nonce=first.bundle.nonce)
                ),
                RELAYER,
            )
        else:
            relay(first, RELAYER)

    def relay_as_stranger() -> None:
        devnet.heal()
        with pytest.raises(LocalError, match="relayer"):
            relay(first, STRANGER)
        with pytest.raises(RevertedError, match="another relayer"):
            evm.send_bundle(bundles.make_calls(first, key=STRANGER))

    monkeypatch.setattr(wallet, "compile_contracts", lambda _: compiled)
    with devnet.client() as client, SyncEvmClient(devnet.list_urls()) as evm:
        payer = Account(client.get_dev_accounts()[0].seed)
        bundles = evm.run(WalletBundles.deploy, CHAINS, key=RELAYER)
        account = evm.run(lambda _: bundles.get_account("east", get_address(OWNER)))
        evm.send_bundle([Call(chain, account, value=100, key=OWNER) for chain in CHAINS])
        calls = [WalletCall(chain, PAYEE, value=5) for chain in CHAINS]
        first = evm.run(lambda _: bundles.sign(calls, key=OWNER, relayer=get_address(RELAYER)))
        devnet.drop("verdicts", sender="west-0")
        load_retry_loops(relay_as_stranger)["send_until_answered"](attempt)
        assert [evm.get_balance(chain, PAYEE) for chain in CHAINS] == [5, 5]
