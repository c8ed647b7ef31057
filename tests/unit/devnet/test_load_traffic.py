"""The schedule and the generated transactions of a load test."""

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

COUNT = 400


def count_kinds(schedule: LoadSchedule) -> Counter[TxKind]:
    return Counter(schedule.get(number).kind for number in range(schedule.count))


def test_schedule_has_the_requested_share_of_bundles() -> None:
    kinds = count_kinds(LoadSchedule(200, 20, 0.1, 128))
    assert kinds == {TxKind.PLAIN: 3_600, TxKind.BUNDLE: 320, TxKind.ABORTING: 40, TxKind.HOT: 40}


def test_schedule_is_evenly_spaced_and_rotates_through_senders() -> None:
    schedule = LoadSchedule(50, 2, 0, 7)
    scheduled = [schedule.get(number) for number in range(schedule.count)]
    assert [tx.at_seconds for tx in scheduled[:3]] == [0.0, 0.02, 0.04]
    assert [tx.sender for tx in scheduled[:9]] == [0, 1, 2, 3, 4, 5, 6, 0, 1]


def test_ten_bundles_include_every_kind() -> None:
    assert set(count_kinds(LoadSchedule(100, 1, 0.1, 8))) == set(TxKind)


@pytest.mark.parametrize(
    ("rate", "seconds", "share"),
    [(0, 1, 0.1), (-1, 1, 0.1), (20_000, 1, 0.1), (1, 0, 0.1), (10_000, 1_000, 0), (1, 1, 1.1)],
)
def test_out_of_range_schedule_is_rejected(rate: float, seconds: float, share: float) -> None:
    with pytest.raises(LocalError):
        LoadSchedule(rate, seconds, share, 8)


def make_traffic(network: NetworkSpec, endpoint_count: int = 4) -> TrafficGenerator:
    accounts = {account.name: Account(account.seed, account.name) for account in network.accounts}
    return TrafficGenerator(network.genesis, accounts, {name: [0] * 16 for name in accounts}, endpoint_count)


def make_transactions(network: NetworkSpec) -> list[LoadTx]:
    traffic = make_traffic(network)
    schedule = LoadSchedule(100, COUNT / 100, 0.5, len(traffic.senders))
    return [traffic.make(schedule.get(number), 7) for number in range(COUNT)]


@pytest.fixture(scope="module")
def network() -> NetworkSpec:
    return generate_network(DevnetConfig(4, DEFAULT_ROLLUPS, 1, None))


def test_every_transaction_passes_the_stateless_checks(network: NetworkSpec) -> None:
    rules = network.genesis.item_rules
    checked = [check_item(tx.signed.item_bytes, rules, verify_ed25519) for tx in make_transactions(network)]
    assert all(isinstance(item, SignedBundle) for item in checked)


def test_each_channel_has_consecutive_sequences_and_distinct_ids(network: NetworkSpec) -> None:
    bundles = [tx.signed.bundle for tx in make_transactions(network)]
    assert len({bundle.id for bundle in bundles}) == COUNT
    slots = sorted((bundle.payer, bundle.channel, bundle.sequence) for bundle in bundles)
    assert len(set(slots)) == COUNT
    assert all(sequence == 0 or (payer, channel, sequence - 1) in slots for payer, channel, sequence in slots)


def test_bundles_span_two_or_three_rollups_and_plain_transactions_one(network: NetworkSpec) -> None:
    transactions = make_transactions(network)
    sizes = {
        kind: {len(tx.signed.bundle.rollups) for tx in transactions if tx.scheduled.kind is kind} for kind in TxKind
    }
    assert sizes[TxKind.PLAIN] == {1}
    assert sizes[TxKind.BUNDLE] == {2, 3}
    assert {rollup for tx in transactions for rollup in tx.signed.bundle.rollups} == {1, 2, 3}


def test_each_marker_belongs_to_one_leg(network: NetworkSpec) -> None:
    markers = [(marker.rollup, marker.key) for tx in make_transactions(network) for marker in tx.markers]
    assert len(set(markers)) == len(markers)


def test_only_aborting_bundles_have_a_condition_and_only_hot_bundles_the_hot_signer(network: NetworkSpec) -> None:
    hot = next(account.address for account in network.accounts if account.name == "hot")
    for tx in make_transactions(network):
        bundle, kind = tx.signed.bundle, tx.scheduled.kind
        assert sum(len(leg.conditions) for leg in bundle.legs) == (kind is TxKind.ABORTING)
        assert (hot in bundle.signers) == (kind is TxKind.HOT)


def test_senders_are_spread_evenly_over_endpoints(network: NetworkSpec) -> None:
    senders = make_traffic(network, 3).senders
    shares = [sum(sender.endpoint == endpoint for sender in senders) for endpoint in range(3)]
    assert max(shares) - min(shares) <= 1


@pytest.mark.parametrize("rollups", ["solo", "a:key_value,b:key_value", "one:amm"])
def test_transactions_are_valid_with_one_rollup_or_without_balances(rollups: str) -> None:
    network = generate_network(DevnetConfig(1, rollups, 1, None))
    for tx in make_transactions(network):
        assert isinstance(check_item(tx.signed.item_bytes, network.genesis.item_rules, verify_ed25519), SignedBundle)
        assert len(tx.signed.bundle.legs) >= (2 if tx.scheduled.kind.is_bundle else 1)


def test_network_without_load_accounts_is_rejected(network: NetworkSpec) -> None:
    with pytest.raises(LocalError, match="sequencer devnet"):
        TrafficGenerator(network.genesis, {}, {}, 1)
