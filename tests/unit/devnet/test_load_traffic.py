"""The transactions of a load run are well formed, and each bundle leaves marks that tell on it.

The schedule of a load run is an open loop with the promised shares.
"""

from __future__ import annotations

from collections import Counter

import pytest

from sequencer.crypto.signatures import verify_ed25519
from sequencer.devnet.load.schedule import LoadSchedule, TxKind
from sequencer.devnet.load.traffic import LoadTx, TrafficGenerator
from sequencer.devnet.network import DevnetConfig, NetworkSpec, generate_network
from sequencer.devnet.rollups import DEFAULT_ROLLUPS
from sequencer.errors import LocalError
from sequencer.sdk.builder import Account
from sequencer.types.item import SignedBundle, check_item


def count_kinds(schedule: LoadSchedule) -> Counter[TxKind]:
    return Counter(schedule.get(number).kind for number in range(schedule.count))


def test_schedule_has_the_promised_shares() -> None:
    """200/s for 20 s with a tenth of bundles: 400 bundles, of which 40 are false and 40 hot."""
    kinds = count_kinds(LoadSchedule(200, 20, 0.1, 128))
    assert kinds == {TxKind.PLAIN: 3_600, TxKind.BUNDLE: 320, TxKind.ABORTING: 40, TxKind.HOT: 40}


def test_schedule_is_even_in_time_and_over_lanes() -> None:
    """Transactions are due at equal distances and go round all lanes."""
    schedule = LoadSchedule(50, 2, 0, 7)
    due = [schedule.get(number) for number in range(schedule.count)]
    assert [d.at_seconds for d in due[:3]] == [0.0, 0.02, 0.04]
    assert [d.sender for d in due[:9]] == [0, 1, 2, 3, 4, 5, 6, 0, 1]


def test_short_run_with_bundles_has_every_kind() -> None:
    """Ten bundles are enough to see one false and one hot one."""
    assert set(count_kinds(LoadSchedule(100, 1, 0.1, 8))) == set(TxKind)


@pytest.mark.parametrize(
    ("rate", "seconds", "share"),
    [(0, 1, 0.1), (-1, 1, 0.1), (20_000, 1, 0.1), (1, 0, 0.1), (10_000, 1_000, 0), (1, 1, 1.1)],
)
def test_impossible_run_is_refused(rate: float, seconds: float, share: float) -> None:
    """Numbers outside the bounds are told before anything is sent."""
    with pytest.raises(LocalError):
        LoadSchedule(rate, seconds, share, 8)


COUNT = 400


def make_traffic(drawn: NetworkSpec, ends: int = 4) -> TrafficGenerator:
    accounts = {account.name: Account(account.seed, account.name) for account in drawn.accounts}
    return TrafficGenerator(drawn.genesis, accounts, {name: [0] * 16 for name in accounts}, ends)


def make_shipments(drawn: NetworkSpec) -> list[LoadTx]:
    traffic = make_traffic(drawn)
    schedule = LoadSchedule(100, COUNT / 100, 0.5, len(traffic.senders))
    return [traffic.make(schedule.get(number), 7) for number in range(COUNT)]


@pytest.fixture(scope="module")
def drawn() -> NetworkSpec:
    return generate_network(DevnetConfig(4, DEFAULT_ROLLUPS, 1, None))


def test_every_transaction_passes_the_stateless_checks(drawn: NetworkSpec) -> None:
    """What the load sends is refused by nobody for its form or its signatures."""
    rules = drawn.genesis.item_rules
    checked = [check_item(shipment.signed.item_bytes, rules, verify_ed25519) for shipment in make_shipments(drawn)]
    assert all(isinstance(item, SignedBundle) for item in checked)


def test_sequences_of_a_lane_are_consecutive_and_ids_distinct(drawn: NetworkSpec) -> None:
    """No two transactions share payer, channel and sequence."""
    bundles = [shipment.signed.bundle for shipment in make_shipments(drawn)]
    assert len({bundle.id for bundle in bundles}) == COUNT
    slots = sorted((bundle.payer, bundle.channel, bundle.sequence) for bundle in bundles)
    assert len(set(slots)) == COUNT
    assert all(sequence == 0 or (payer, channel, sequence - 1) in slots for payer, channel, sequence in slots)


def test_bundles_reach_two_or_three_rollups_and_plain_ones_one(drawn: NetworkSpec) -> None:
    """Both sizes occur, and every rollup takes part."""
    shipments = make_shipments(drawn)
    sizes = {kind: {len(s.signed.bundle.rollups) for s in shipments if s.scheduled.kind is kind} for kind in TxKind}
    assert sizes[TxKind.PLAIN] == {1}
    assert sizes[TxKind.BUNDLE] == {2, 3}
    assert {rollup for s in shipments for rollup in s.signed.bundle.rollups} == {1, 2, 3}


def test_marks_are_written_by_their_own_bundle_only(drawn: NetworkSpec) -> None:
    """A mark in the state tells of exactly one leg."""
    marks = [(mark.rollup, mark.key) for shipment in make_shipments(drawn) for mark in shipment.markers]
    assert len(set(marks)) == len(marks)


def test_false_bundles_carry_one_condition_and_hot_ones_the_hot_signer(drawn: NetworkSpec) -> None:
    """Each kind differs from a plain bundle in one thing."""
    hot = next(account.address for account in drawn.accounts if account.name == "hot")
    for shipment in make_shipments(drawn):
        bundle, kind = shipment.signed.bundle, shipment.scheduled.kind
        assert sum(len(leg.conditions) for leg in bundle.legs) == (kind is TxKind.ABORTING)
        assert (hot in bundle.signers) == (kind is TxKind.HOT)


def test_lanes_are_spread_evenly_over_the_ends(drawn: NetworkSpec) -> None:
    """Every RPC end gets its share, and a lane stays with its end."""
    lanes = make_traffic(drawn, 3).senders
    shares = [sum(lane.endpoint == end for lane in lanes) for end in range(3)]
    assert max(shares) - min(shares) <= 1


@pytest.mark.parametrize("rollups", ["solo", "a:key_value,b:key_value", "one:amm"])
def test_other_sets_of_rollups_are_served_too(rollups: str) -> None:
    """One rollup, or none with balances, still gives well-formed bundles of two legs or more."""
    drawn = generate_network(DevnetConfig(1, rollups, 1, None))
    for shipment in make_shipments(drawn):
        assert isinstance(
            check_item(shipment.signed.item_bytes, drawn.genesis.item_rules, verify_ed25519), SignedBundle
        )
        assert len(shipment.signed.bundle.legs) >= (2 if shipment.scheduled.kind.is_bundle else 1)


def test_network_without_load_accounts_is_refused(drawn: NetworkSpec) -> None:
    """A person reads why load cannot run here."""
    with pytest.raises(LocalError, match="no accounts for load"):
        TrafficGenerator(drawn.genesis, {}, {}, 1)
