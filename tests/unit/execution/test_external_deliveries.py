"""Messages to and from an external rollup have the same outcome on executors and validators."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import pytest

from sequencer.execution.engine.commitments import EMPTY_ROOT
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.items.assets import make_balance_key, make_outbox_key, sum_assets
from sequencer.protocol.items.attestation import Verdict, VerdictAttestation
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.cross_rollup import MessageDelivery
from sequencer.protocol.items.leaves import MerklePath
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest
from sequencer.replica.attestation.speculation import Speculation
from tests.support.core.execution import ALPHA, BALANCE, BOB, get_message_id, make_leg, transfer
from tests.support.core.external_rollups import (
    DECIDE_WITHIN,
    DELTA,
    EMPTY_ASSUMPTION,
    EPSILON,
    EXTERNAL_GENESIS,
    ExternalHarness,
    NodePair,
    make_blocker,
    no_verdict,
    yes_verdict,
)

TOTALS = sum((sum_assets(rollup.state) for rollup in EXTERNAL_GENESIS.rollups), Counter())
USD_BOB = make_balance_key("USD", BOB)


def assert_conserved(chain: ExternalHarness) -> None:
    """Assert that the supply is unchanged. A rollup that the node does not execute counts with its genesis state."""
    found: Counter[str] = Counter()
    for rollup in EXTERNAL_GENESIS.rollups:
        is_local = rollup.id in chain.engine.local_rollups
        found.update(sum_assets(chain.engine.get_state(rollup.id).get_entries() if is_local else rollup.state))
    assert found == TOTALS


def test_A19_message_from_an_external_rollup_is_deliverable_once_its_root_is_certified() -> None:
    pair = NodePair()
    bundle = pair.bundle(ALPHA, DELTA)
    pair.run(bundle)
    pair.run(yes_verdict(bundle))
    outboxes = pair.executor.engine.outboxes
    assert outboxes.prove_message(DELTA, get_message_id(bundle)) is None
    root = pair.attest_roots()
    delivery = outboxes.prove_against_root(DELTA, get_message_id(bundle), root.height, root.outbox_root)
    assert delivery is not None
    pair.run(delivery)
    assert pair.get_results() == ["NO_PROOF"]
    pair.run(root, delivery)
    assert pair.get_results() == ["COMMIT", "COMMIT"]
    assert pair.validator.get_balance(ALPHA, BOB) == BALANCE + 5
    assert_conserved(pair.executor)


def test_A19_external_outbox_root_is_empty_after_the_delivery() -> None:
    pair = NodePair()
    bundle = pair.bundle(ALPHA, DELTA)
    pair.run(bundle)
    pair.run(yes_verdict(bundle))
    assert pair.attest_roots().outbox_root != EMPTY_ROOT
    pair.run(pair.attest_roots())
    pair.run(pair.prove(DELTA, bundle))
    assert pair.attest_roots().outbox_root == EMPTY_ROOT


class EmptyVerdictSource:
    """A verdict source that has received no votes."""

    def get_verdicts(self, bundle_id: Digest, rollup: int) -> tuple[VerdictAttestation, ...]:
        return ()


def test_A19_speculation_accepts_a_send_to_another_rollup() -> None:
    pair = NodePair()
    bundle = pair.bundle(ALPHA, DELTA)
    pair.run(bundle)
    predicted = Speculation(pair.executor.engine, DELTA).predict(EmptyVerdictSource())
    assert predicted == [yes_verdict(bundle)]


Decide = Callable[[NodePair, Bundle], None]


def certify_yes(pair: NodePair, blocker: Bundle) -> None:
    pair.run(yes_verdict(blocker))


def certify_no(pair: NodePair, blocker: Bundle) -> None:
    pair.run(no_verdict(blocker))


def time_out(pair: NodePair, _: Bundle) -> None:
    for _height in range(DECIDE_WITHIN):
        pair.run()


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("decide", [certify_yes, certify_no, time_out])
def test_A19_delivery_waits_for_a_pending_bundle_on_the_same_balance(decide: Decide, is_restarted: bool) -> None:
    pair = NodePair()
    bundle, blocker = pair.bundle(DELTA, ALPHA), make_blocker(pair)
    pair.run(bundle)
    delivery = pair.prove(ALPHA, bundle)
    pair.run(blocker, delivery, delivery)
    assert pair.get_results() == ["PENDING", "PENDING", "DELIVERED"]
    assert pair.validator.get(ALPHA, make_outbox_key(get_message_id(bundle))) is not None
    assert pair.executor.get(DELTA, USD_BOB) == BALANCE
    outboxes = pair.executor.engine.outboxes
    assert (outboxes.prove_message(ALPHA, get_message_id(bundle)), outboxes.get_undelivered()) == (None, {})
    assert_conserved(pair.executor)
    if is_restarted:
        pair.executor.restart()
        pair.validator.restart()
    decide(pair, blocker)
    assert [decision.item_id for decision in pair.validator.blocks[-1].decisions] == [
        blocker.id,
        get_message_id(bundle),
    ]
    assert pair.validator.get(ALPHA, make_outbox_key(get_message_id(bundle))) is None
    assert pair.executor.get(DELTA, USD_BOB) == BALANCE + 5 + (decide is certify_yes)
    assert_conserved(pair.executor)


def test_A19_verdict_on_a_delivery_is_stale() -> None:
    pair = NodePair()
    bundle, blocker = pair.bundle(DELTA, ALPHA), make_blocker(pair)
    pair.run(bundle)
    pair.run(blocker, pair.prove(ALPHA, bundle))
    pair.run(
        VerdictAttestation(DELTA, get_message_id(bundle), Verdict.NO, "X@legs[0].operations[0]", (), EMPTY_ASSUMPTION)
    )
    assert pair.get_results() == ["STALE"]


def test_A19_delivery_to_a_frozen_rollup_still_commits() -> None:
    pair = NodePair()
    bundle = pair.bundle(DELTA, ALPHA)
    failing = pair.executor.bundle(make_leg(DELTA, transfer(BOB, 2**63)))
    pair.run(bundle, failing)
    pair.run(yes_verdict(failing))
    assert pair.executor.engine.is_frozen(DELTA)
    pair.run(pair.prove(ALPHA, bundle))
    assert pair.get_results() == ["COMMIT"]
    assert pair.executor.engine.local_rollups == pair.validator.engine.local_rollups


def test_A19_delayed_delivery_commits_without_verdicts_or_fee() -> None:
    pair = NodePair()
    bundle, blocker = pair.bundle(DELTA, ALPHA), make_blocker(pair)
    pair.run(bundle)
    pair.run(blocker, pair.prove(ALPHA, bundle))
    certify_yes(pair, blocker)
    decision = pair.validator.blocks[-1].decisions[1]
    assert (decision.status, decision.reason, decision.fee, decision.verdicts) == (Status.COMMIT, "", 0, ())
    assert (decision.ordered_height, decision.ordered_index) == (2, 1)


def test_A12_byzantine_executors_cannot_consume_a_message_of_another_rollup() -> None:
    pair = NodePair()
    bundle = pair.bundle(EPSILON, ALPHA)
    pair.run(bundle)
    real = pair.prove(ALPHA, bundle)
    copied = replace(real.message, source=DELTA)
    root = replace(pair.attest_roots(), height=1, outbox_root=compute_root([copied.to_bytes()]))
    pair.run()
    pair.run(root, MessageDelivery(copied, 1, MerklePath(0, 1, ())), real)
    assert pair.get_results() == ["COMMIT", "DELIVERED", "COMMIT"]
    assert pair.validator.get(ALPHA, make_outbox_key(real.message.id)) is None
