"""Executors predict the outcome of a queued mixed bundle from its nonce, so that it costs no further round (A48)."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from msgspec import structs

from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.transaction import SET_CODE, Transaction
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.executed import Decision
from sequencer.replica.executors.speculative_execution import Prediction, Speculation, SpeculationPass
from sequencer.testing.devnet.traffic.legs import Draft
from sequencer.testing.devnet.traffic.signer import EthereumSender
from tests.support import bundle_queues
from tests.support.bundle_queues import QueueTrial, Stream
from tests.support.tools import needs_engine

COUNT = 20
make_legs = bundle_queues._make_legs

pytestmark = needs_engine


def run_queue(monkeypatch: pytest.MonkeyPatch, choose_nonce: Callable[[int], int]) -> tuple[int, int]:
    """Send one user's bundles at once. Return the numbers of aborts and of wrong predictions."""
    predicted: set[tuple[Digest, Status]] = set()
    decided: set[tuple[Digest, Status]] = set()
    predict_status = Speculation._predict_status

    def record_prediction(speculation: Speculation, prediction: Prediction, state: SpeculationPass) -> Status:
        status = predict_status(speculation, prediction, state)
        predicted.add((prediction.bundle.id, status))
        return status

    class Trial(QueueTrial):
        def _make_sender(self, stream: Stream, index: int, nonce: int) -> EthereumSender:
            return super()._make_sender(stream, index, choose_nonce(nonce))

        def _record(self, decision: Decision) -> None:
            decided.add((decision.item_id, decision.status))
            super()._record(decision)

    monkeypatch.setattr(Speculation, "_predict_status", record_prediction)
    (result,) = Trial(Stream("uab", COUNT, failing_share=0, has_one_user=True), delay_ms=100).run()
    assert decided <= predicted
    return result.lost.total(), len(predicted - decided)


@pytest.mark.parametrize("wrong_nonce", [0, 10**6], ids=["too low", "too high"])
def test_A48_wrong_nonces_between_right_ones_are_predicted(monkeypatch: pytest.MonkeyPatch, wrong_nonce: int) -> None:
    assert run_queue(monkeypatch, lambda number: wrong_nonce if number % 2 else number // 2) == (COUNT // 2, 0)


def test_A48_nonce_that_follows_a_bundle_on_another_rollup_is_predicted(monkeypatch: pytest.MonkeyPatch) -> None:
    def alternate_rollups(genesis: Genesis, stream: Stream, number: int, *arguments: Any) -> list[Draft]:
        return make_legs(genesis, replace(stream, rollups="uab" if number % 3 else "ua"), number, *arguments)

    monkeypatch.setattr(bundle_queues, "_make_legs", alternate_rollups)
    assert run_queue(monkeypatch, lambda number: number) == (0, 0)


def test_A48_leg_cannot_advance_a_nonce_through_an_authorization(monkeypatch: pytest.MonkeyPatch) -> None:
    """If it could, the prediction would have to follow the authorizations too."""

    def add_authorization(*arguments: Any) -> list[Draft]:
        payment, *others = make_legs(*arguments)
        assert isinstance(payment, Transaction)
        authorization = Authorization(0, b"\x58" * 20, nonce=1).sign(derive_key(0))
        return [structs.replace(payment, type=SET_CODE, authorizations=(authorization,), gas=100_000), *others]

    monkeypatch.setattr(bundle_queues, "_make_legs", add_authorization)
    trial = QueueTrial(Stream("uab", 1, failing_share=0))
    checked = check_item(trial._unsent[0].item, trial._genesis.item_rules, verify_ed25519)
    assert isinstance(checked, Rejection)
    assert (checked.reason, checked.path) == (Reason.BAD_BINDING, "item.body.legs[0].entries")
