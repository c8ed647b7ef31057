"""The loops in the guide to bundles pay exactly once, although a stranger sends every aborted attempt again."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from sequencer import sdk
from sequencer.protocol.items.extensions.wrapper import make_legs
from sequencer.sdk import builder as builder_module
from sequencer.sdk.evm import Call, Outcome, RevertedError, SignedItem, SyncEvmClient, derive_key
from sequencer.sdk.evm.wrappers import WrapperDraft
from sequencer.testing import Devnet
from tests.support.retry_loops import load_retry_loops
from tests.support.tools import needs_engine

OPTIONS = ["--param", "timeout_ticks=12"]
CHAINS = ("east", "west")
PAYEE = b"\x77" * 20


@pytest.mark.parametrize("encrypt", [False, True])
@pytest.mark.devnet(1, "alpha,gamma:transfer:executors=1", options=OPTIONS, time="virtual", seed=1)
def test_loop_outlasts_a_timeout_and_a_suspension_and_pays_once(
    devnet: Devnet, monkeypatch: pytest.MonkeyPatch, encrypt: bool
) -> None:
    attempts: list[sdk.SignedBundle] = []

    def sign_and_record(*arguments: Any) -> sdk.SignedBundle:
        attempts.append(sdk.sign_bundle(*arguments))
        return attempts[-1]

    def between_attempts() -> None:
        if len(attempts) == 2:
            devnet.heal()
            for attempt in attempts:
                with suppress(sdk.RejectedError):
                    client.send(attempt)

    monkeypatch.setattr(builder_module, "sign_bundle", sign_and_record)
    loops = load_retry_loops(between_attempts)
    with devnet.client() as client:
        alice = sdk.Account(client.get_dev_accounts()[0].seed)
        builder = sdk.BundleBuilder(client.fetch_genesis())
        for rollup in ("alpha", "gamma"):
            builder.add_leg(rollup, alice, [sdk.operation("add", "kv/paid", 5)])
        devnet.kill("gamma-0")
        if encrypt:
            with pytest.raises(sdk.LocalError, match="gamma is suspended"):
                loops["transact_until_answered"](client, builder, alice, encrypt=True)
            del attempts[1]  # It was never sent.
            devnet.heal()

        receipt = loops["transact_until_answered"](client, builder, alice, encrypt=encrypt)

        assert receipt.status is sdk.Status.COMMIT
        reasons = [client.wait_for_final(attempt.id).reason for attempt in attempts]
        assert reasons == ["TIMEOUT:gamma", *["SUSPENDED:gamma"] * (not encrypt), ""]
        paid = [client.get_state_proof("state", rollup=rollup, key="kv/paid").value for rollup in ("alpha", "gamma")]
        assert paid == [5, 5]


@pytest.mark.devnet(1, "alpha,gamma:transfer:executors=1", time="virtual", seed=1)
def test_loop_does_not_repeat_a_bundle_that_a_rollup_has_refused(devnet: Devnet) -> None:
    loops = load_retry_loops(lambda: pytest.fail("the loop tried again"))
    with devnet.client() as client:
        alice = sdk.Account(client.get_dev_accounts()[0].seed)
        builder = sdk.BundleBuilder(client.fetch_genesis())
        builder.add_leg("gamma", alice, [sdk.operation("require_equal", 1, 2)])
        assert loops["transact_until_answered"](client, builder, alice).reason.startswith("NO:gamma")


class _WatchedClient:
    """A user's client, whose first attempt times out and is then known to a stranger."""

    def __init__(self, devnet: Devnet, evm: SyncEvmClient) -> None:
        with devnet.client() as client:
            self.payer = sdk.Account(client.get_dev_accounts()[0].seed)
        self._devnet = devnet
        self._evm = evm
        self._aborted: SignedItem | None = None

    def send_bundle(self, calls: list[Call], **options: Any) -> Outcome:
        if self._aborted is not None:
            outcome: Outcome = self._evm.send_bundle(calls, **options)
            return outcome
        with self._devnet.drop("verdicts", sender="west-0"), pytest.raises(RevertedError, match="TIMEOUT") as caught:
            self._evm.send_bundle(calls, **options)
        assert caught.value.outcome is not None
        self._aborted = caught.value.outcome.item
        self._devnet.heal()
        raise caught.value

    def resend_as_stranger(self) -> None:
        """Try to run the aborted transactions through a gateway, in their own wrapper, and in another."""
        item = self._aborted
        assert item is not None
        with pytest.raises(sdk.RejectedError) as refusal:
            self._evm.submit(SignedItem(item.transactions, item.valid_until))
        assert refusal.value.reason == "NO_PAYER"
        self._evm.submit(item)
        assert not self._evm.wait(item).is_committed
        with self._devnet.client() as client:
            stranger = sdk.Account(client.get_dev_accounts()[1].seed)
            legs = make_legs(item.transactions, {}, stranger.address, item.valid_until, client.genesis.item_rules)
            wrapper = WrapperDraft(client.genesis, stranger.address, item, legs, ()).build(0, 0)
            with pytest.raises(sdk.RejectedError) as refusal:
                client.send(sdk.sign_bundle(wrapper, [stranger]))
            assert refusal.value.reason == "BAD_BINDING"

    def list_payments(self) -> list[int]:
        return [self._evm.get_balance(chain, PAYEE) for chain in CHAINS]


@pytest.fixture
def user() -> Iterator[_WatchedClient]:
    devnet = Devnet(1, "east:evm:executors=1,west:evm:executors=1", options=OPTIONS, time="virtual", seed=1)
    with devnet, SyncEvmClient(devnet.list_urls()) as evm:
        yield _WatchedClient(devnet, evm)


CALLS = [Call(chain, PAYEE, value=5, key=derive_key(0)) for chain in CHAINS]


@needs_engine
@pytest.mark.parametrize("names_payer", [False, True])
def test_A39e_nobody_can_send_the_legs_of_an_aborted_bundle_again(user: _WatchedClient, names_payer: bool) -> None:
    loops = load_retry_loops(user.resend_as_stranger)
    payer = user.payer if names_payer else None
    assert loops["send_until_answered"](lambda: user.send_bundle(CALLS, payer=payer)).is_committed
    assert user.list_payments() == [5, 5]
