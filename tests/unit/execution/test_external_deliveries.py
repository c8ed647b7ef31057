"""Messages from and to rollups that others execute: the same outcome on every node. # A19"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import pytest

from sequencer.crypto.merkle import compute_root
from sequencer.execution.engine.commitments import EMPTY_ROOT
from sequencer.execution.messaging import deliveries
from sequencer.execution.messaging.deliveries import make_in_flight_key
from sequencer.execution.vm.builtin.assets import sum_assets
from sequencer.execution.vm.builtin.context import make_outbox_key
from sequencer.execution.vm.builtin.transfer import make_balance_key
from sequencer.interop.speculation import Speculation
from sequencer.types.attestation import RootAttestation, Verdict, VerdictAttestation
from sequencer.types.bundle import Bundle, Operation
from sequencer.types.cross_rollup import MessageDelivery
from sequencer.types.leaves import MerklePath
from sequencer.types.outcome import Status
from sequencer.types.primitives import SYSTEM_NAMESPACE, Digest
from tests.support.execution import ALICE, ALPHA, BALANCE, BOB, get_message_id, make_leg, transfer
from tests.support.external_rollups import (
    DECIDE_WITHIN,
    DELTA,
    EMPTY_ASSUMPTION,
    EPSILON,
    EXTERNAL_GENESIS,
    ExternalHarness,
    Item,
    declare,
    no_verdict,
    write_leg,
    yes_verdict,
)

RUNNING = frozenset({DELTA})
TOTALS = sum((sum_assets(rollup.state) for rollup in EXTERNAL_GENESIS.rollups), Counter())
BOBS = make_balance_key("USD", BOB)


def test_A19_bundles_that_wait_leave_room_for_others_to_send(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two bundles over a silent rollup would else, for their base fees, keep everybody from sending."""
    monkeypatch.setattr(deliveries, "MAX_IN_FLIGHT", 16)
    chain = ExternalHarness()
    send = Operation("send", (EPSILON, "USD", BOB, 1))
    access = declare(write=[make_balance_key("USD", ALICE)])
    greedy = [chain.bundle(write_leg(DELTA, f"{n}"), make_leg(ALPHA, *[send] * 4, access=access)) for n in range(4)]
    results = [result.reason for result in chain.run(*greedy).results]
    assert results == ["", "", "", "OUTBOX_FULL"]
    free = make_leg(ALPHA, send, signer=BOB, access=declare(write=[BOBS]))
    assert chain.run(chain.make_bundle(free, payer=BOB, sequence=0)).results[0].status is Status.COMMIT


class Pair:
    """A node that executes delta and a validator that does not, fed with the same log."""

    def __init__(self) -> None:
        self.executor, self.validator = ExternalHarness(runs=RUNNING), ExternalHarness()

    def run(self, *items: Item) -> None:
        """Execute a block on both; whatever everybody must agree on is the same."""
        assert self.executor.run(*items) == self.validator.run(*items)

    def bundle(self, destination: int, source: int) -> Bundle:
        """Return a bundle that sends 5 USD of Alice's to Bob."""
        bundle = self.executor.bundle(make_leg(source, Operation("send", (destination, "USD", BOB, 5))))
        self.validator.sequences = dict(self.executor.sequences)
        return bundle

    def get_results(self) -> list[str]:
        """Return status or reason of the newest block's items."""
        return [result.reason or result.status.name for result in self.validator.blocks[-1].results]

    def certify_row(self) -> RootAttestation:
        """Return what delta's executors certify of the newest height."""
        row = self.executor.engine.get_local_entry(DELTA)
        assert row is not None
        height = self.executor.engine.height
        return RootAttestation(DELTA, height, row.resolved_height, row.state_root, row.receipt_root, row.outbox_root)

    def prove(self, source: int, bundle: Bundle) -> MessageDelivery:
        """Return the delivery as the node proves it that executes everything but epsilon."""
        delivery = self.executor.engine.outboxes.prove_message(source, get_message_id(bundle))
        assert delivery is not None
        return delivery


def get_in_flight(chain: ExternalHarness, source: int) -> object:
    return chain.get(SYSTEM_NAMESPACE, make_in_flight_key(source))


def assert_conserved(chain: ExternalHarness) -> None:
    """All rollups but epsilon, which nobody touches, hold together what the genesis gave."""
    found: Counter[str] = Counter()
    for rollup in EXTERNAL_GENESIS.rollups:
        is_here = rollup.id in chain.engine.local_rollups
        found.update(sum_assets(chain.engine.get_state(rollup.id).get_entries() if is_here else rollup.state))
    assert found == TOTALS


def test_A19_message_to_a_split_rollup_arrives_where_it_is_executed() -> None:
    """Who does not execute it decides the same, and takes the message out of the source."""
    pair = Pair()
    bundle = pair.bundle(DELTA, ALPHA)
    pair.run(bundle)
    pair.run(pair.prove(ALPHA, bundle))
    assert pair.get_results() == ["COMMIT"]
    assert pair.executor.get(DELTA, BOBS) == BALANCE + 5
    assert pair.validator.get(ALPHA, make_outbox_key(get_message_id(bundle))) is None
    assert_conserved(pair.executor)


def test_A19_message_from_a_split_rollup_is_provable_once_its_row_is_certified() -> None:
    """The executors' root is remembered at the position of its certificate; before it nothing proves the message."""
    pair = Pair()
    bundle = pair.bundle(ALPHA, DELTA)
    pair.run(bundle)
    pair.run(yes_verdict(bundle))
    mail = pair.executor.engine.outboxes
    assert mail.prove_message(DELTA, get_message_id(bundle)) is None
    root = pair.certify_row()
    delivery = mail.prove_against_root(DELTA, get_message_id(bundle), root.height, root.outbox_root)
    assert delivery is not None
    pair.run(delivery)
    assert pair.get_results() == ["NO_PROOF"]
    pair.run(root, delivery)
    assert pair.get_results() == ["COMMIT", "COMMIT"]
    assert pair.validator.get_balance(ALPHA, BOB) == BALANCE + 5
    assert_conserved(pair.executor)


def test_A19_row_without_messages_has_the_empty_outbox_root() -> None:
    """After the delivery took effect the next row proves nothing any more."""
    pair = Pair()
    bundle = pair.bundle(ALPHA, DELTA)
    pair.run(bundle)
    pair.run(yes_verdict(bundle))
    assert pair.certify_row().outbox_root != EMPTY_ROOT
    pair.run(pair.certify_row())
    pair.run(pair.prove(DELTA, bundle))
    assert pair.certify_row().outbox_root == EMPTY_ROOT


class Nobody:
    """Other executors that have said nothing."""

    def get_verdicts(self, bundle_id: Digest, rollup: int) -> tuple[VerdictAttestation, ...]:
        return ()


def test_A19_executor_foresees_what_it_settles_for_a_bundle_that_sends() -> None:
    """Its vote looks at all rollups of the network, as the settling does: the destination is one."""
    pair = Pair()
    bundle = pair.bundle(ALPHA, DELTA)
    pair.run(bundle)
    foreseen = Speculation(EXTERNAL_GENESIS, pair.executor.engine, DELTA).predict(Nobody())
    assert foreseen == [yes_verdict(bundle)]


def make_blocker(pair: Pair) -> Bundle:
    """Return a bundle that waits for delta and writes Bob's balance there."""
    access = declare(write=[make_balance_key("USD", ALICE), BOBS])
    blocker = pair.executor.bundle(make_leg(DELTA, transfer(BOB, 1), access=access))
    pair.validator.sequences = dict(pair.executor.sequences)
    return blocker


Decide = Callable[[Pair, Bundle], None]


def commit_it(pair: Pair, blocker: Bundle) -> None:
    pair.run(yes_verdict(blocker))


def refuse_it(pair: Pair, blocker: Bundle) -> None:
    pair.run(no_verdict(blocker))


def forget_it(pair: Pair, _: Bundle) -> None:
    for _height in range(DECIDE_WITHIN):
        pair.run()


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("decide", [commit_it, refuse_it, forget_it])
def test_A19_delivery_waits_for_what_its_balance_rests_on(decide: Decide, is_restarted: bool) -> None:
    """It stays in the source's outbox so long, and nobody can deliver it twice; then both ends change at once."""
    pair = Pair()
    bundle, blocker = pair.bundle(DELTA, ALPHA), make_blocker(pair)
    pair.run(bundle)
    delivery = pair.prove(ALPHA, bundle)
    pair.run(blocker, delivery, delivery)
    assert pair.get_results() == ["PENDING", "PENDING", "DELIVERED"]
    assert pair.validator.get(ALPHA, make_outbox_key(get_message_id(bundle))) is not None
    assert pair.executor.get(DELTA, BOBS) == BALANCE
    mail = pair.executor.engine.outboxes
    assert (mail.prove_message(ALPHA, get_message_id(bundle)), mail.get_undelivered()) == (None, {})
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
    assert pair.executor.get(DELTA, BOBS) == BALANCE + 5 + (decide is commit_it)
    assert_conserved(pair.executor)


def test_A19_item_after_a_waiting_delivery_rests_on_it() -> None:
    """A verdict on it must name the delivery among what it rests on."""
    pair = Pair()
    bundle, blocker = pair.bundle(DELTA, ALPHA), make_blocker(pair)
    access = declare(write=[make_balance_key("USD", ALICE), BOBS])
    spend = pair.executor.bundle(make_leg(DELTA, transfer(ALICE, 1), signer=BOB, access=access), payer=BOB)
    pair.run(bundle)
    pair.run(blocker, pair.prove(ALPHA, bundle), spend)
    pending = pair.validator.engine.get_pending(spend.id)
    assert pending is not None
    assert [ancestor.id for ancestor in pending.participants[0].ancestors] == [blocker.id, get_message_id(bundle)]


def test_A19_nobody_gives_a_verdict_on_a_delivery() -> None:
    """A certificate on a waiting message is stale: it cannot fail."""
    pair = Pair()
    bundle, blocker = pair.bundle(DELTA, ALPHA), make_blocker(pair)
    pair.run(bundle)
    pair.run(blocker, pair.prove(ALPHA, bundle))
    pair.run(
        VerdictAttestation(DELTA, get_message_id(bundle), Verdict.NO, "X@legs[0].operations[0]", (), EMPTY_ASSUMPTION)
    )
    assert pair.get_results() == ["STALE"]


@pytest.mark.parametrize(("decide", "count"), [(commit_it, 1), (refuse_it, None), (forget_it, None)])
def test_A19_what_an_undecided_bundle_may_send_is_counted_until_it_aborts(decide: Decide, count: int | None) -> None:
    """Whether there is room must be known before its verdict, and by who does not execute the source."""
    pair = Pair()
    bundle = pair.bundle(ALPHA, DELTA)
    pair.run(bundle)
    assert get_in_flight(pair.validator, DELTA) == 1
    decide(pair, bundle)
    assert get_in_flight(pair.validator, DELTA) == count


def test_A19_frozen_rollup_delivers_nothing() -> None:
    """Its executors certified what they did not compute: its state is given up, others' messages to it just go."""
    pair = Pair()
    bundle = pair.bundle(DELTA, ALPHA)
    false = pair.executor.bundle(make_leg(DELTA, transfer(BOB, 2**63)))
    pair.run(bundle, false)
    pair.run(yes_verdict(false))
    assert pair.executor.engine.is_frozen(DELTA)
    pair.run(pair.prove(ALPHA, bundle))
    assert pair.get_results() == ["COMMIT"]
    assert pair.executor.engine.local_rollups == pair.validator.engine.local_rollups


def test_A19_statuses_of_a_delivery_are_those_of_an_item() -> None:
    """PENDING while it waits, then a decision without verdicts and without a fee."""
    pair = Pair()
    bundle, blocker = pair.bundle(DELTA, ALPHA), make_blocker(pair)
    pair.run(bundle)
    pair.run(blocker, pair.prove(ALPHA, bundle))
    commit_it(pair, blocker)
    decision = pair.validator.blocks[-1].decisions[1]
    assert (decision.status, decision.reason, decision.fee, decision.verdicts) == (Status.COMMIT, "", 0, ())
    assert (decision.ordered_height, decision.ordered_index) == (2, 1)


def test_A12_lying_executors_of_one_source_take_nobody_elses_message() -> None:
    """All of delta's lie: what they certify as sent copies a message of alpha's, which arrives all the same."""
    pair = Pair()
    bundle = pair.bundle(EPSILON, ALPHA)
    pair.run(bundle)
    real = pair.prove(ALPHA, bundle)
    copied = replace(real.message, source=DELTA)
    root = replace(pair.certify_row(), height=1, outbox_root=compute_root([copied.to_bytes()]))
    pair.run()
    pair.run(root, MessageDelivery(copied, 1, MerklePath(0, 1, ())), real)
    assert pair.get_results() == ["COMMIT", "DELIVERED", "COMMIT"]
    assert pair.validator.get(ALPHA, make_outbox_key(real.message.id)) is None


def test_A19_lying_executors_deliver_no_more_than_was_sent_for_a_fee() -> None:
    """Deliveries are free and remembered for ever: an outbox that was made up would fill every validator."""
    pair = Pair()
    bundle = pair.bundle(ALPHA, DELTA)
    pair.run(bundle)
    pair.run(yes_verdict(bundle))
    true, row = pair.executor.engine.outboxes.get_undelivered()[DELTA][0], pair.certify_row()
    sent = pair.executor.engine.outboxes.prove_against_root(DELTA, true, row.height, row.outbox_root)
    assert sent is not None
    forged = [replace(sent.message, operation=number) for number in range(1, 11)]
    leaves = tuple(message.to_bytes() for message in forged)
    pair.run(replace(row, outbox_root=compute_root(leaves)))
    pair.run(*[MessageDelivery(one, row.height, MerklePath.build(leaves, place)) for place, one in enumerate(forged)])
    assert pair.get_results() == ["COMMIT"] + ["DELIVERED"] * 9
