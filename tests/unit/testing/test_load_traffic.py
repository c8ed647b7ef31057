"""The transactions of `sequencer load`, and the pool that signs transactions ahead."""

from collections import Counter

import pytest

from sequencer.node.genesis.network import NetworkSpec
from sequencer.node.genesis.rollups import BUILTIN_ROLLUPS
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import check_item
from sequencer.sdk.builder import Account
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.load.mixed import MixedTraffic, TxKind, get_kind
from sequencer.testing.load.traffic import TxPool

COUNT = 200
SHARE = 0.5
FIRST_SEQUENCE = 3


@pytest.fixture(scope="module")
def network() -> NetworkSpec:
    return generate_network(DevnetConfig(1, BUILTIN_ROLLUPS, 1))


def make_traffic(network: NetworkSpec, share: float = SHARE) -> MixedTraffic:
    accounts = {account.name: Account(account.seed, account.name) for account in network.accounts}
    return MixedTraffic(network.genesis, accounts, dict.fromkeys(("load0", "load1"), (FIRST_SEQUENCE,) * 16), 7, share)


def make_checked_bundles(network: NetworkSpec, traffic: MixedTraffic) -> list[tuple[TxKind, Bundle]]:
    bundles = []
    for number in range(COUNT):
        signed = check_item(traffic.make(number, 1).item_bytes, network.genesis.item_rules, verify_ed25519)
        assert isinstance(signed, SignedBundle)
        bundles.append((get_kind(number, SHARE), signed.bundle))
    return bundles


def test_traffic_has_the_requested_share_of_bundles() -> None:
    kinds = Counter(get_kind(number, 0.1) for number in range(100))
    assert kinds == {TxKind.PLAIN: 90, TxKind.BUNDLE: 8, TxKind.ABORTING: 1, TxKind.HOT: 1}


def test_each_nonce_key_continues_from_its_current_sequence(network: NetworkSpec) -> None:
    sent: Counter[tuple[bytes, int]] = Counter()
    for _, bundle in make_checked_bundles(network, make_traffic(network)):
        assert bundle.sequence == FIRST_SEQUENCE + sent[bundle.payer, bundle.nonce_key]
        sent[bundle.payer, bundle.nonce_key] += 1
    assert len(sent) == 32


def test_kind_determines_the_rollups_and_signers(network: NetworkSpec) -> None:
    hot = next(account.address for account in network.accounts if account.name == "hot")
    bundles = make_checked_bundles(network, make_traffic(network))
    assert {bundle.rollups for kind, bundle in bundles if kind is TxKind.PLAIN} == {(1,), (2,), (3,)}
    assert {len(bundle.rollups) for kind, bundle in bundles if kind is TxKind.BUNDLE} == {3}
    for kind, bundle in bundles:
        assert (hot in bundle.signers) == (kind is TxKind.HOT)


def test_only_aborting_bundles_have_a_failing_leg_and_each_rollup_gets_one() -> None:
    network = generate_network(DevnetConfig(1, "a:key_value,b:key_value,c:key_value", 1))
    refusing = set()
    for kind, bundle in make_checked_bundles(network, make_traffic(network)):
        failing = [leg.rollup for leg in bundle.legs if leg.conditions]
        assert len(failing) == (kind is TxKind.ABORTING)
        refusing.update(failing)
    assert refusing == {1, 2, 3}


@pytest.mark.parametrize("rollups", [BUILTIN_ROLLUPS, "solo", "a:key_value,b:key_value", "one:amm"])
def test_every_leg_of_a_bundle_has_its_own_marker(rollups: str) -> None:
    network = generate_network(DevnetConfig(1, rollups, 1))
    traffic = make_traffic(network)
    legs = [
        len(bundle.legs) - (kind is TxKind.ABORTING)
        for kind, bundle in make_checked_bundles(network, traffic)
        if kind is not TxKind.PLAIN
    ]
    assert min(legs) >= 2
    assert len({marker.mark for markers in traffic.markers.values() for marker in markers}) == sum(legs)


@pytest.mark.parametrize("others", ["", "alpha,"])
def test_validity_rollup_gets_only_bundles_that_it_accepts(others: str) -> None:
    network = generate_network(DevnetConfig(1, f"{others}v:transfer:executors=1:security=validity", 1))
    bundles = make_checked_bundles(network, make_traffic(network))
    assert {kind for kind, bundle in bundles if network.genesis.rollups[-1].id in bundle.rollups} > {TxKind.ABORTING}


def test_network_without_load_accounts_is_rejected(network: NetworkSpec) -> None:
    with pytest.raises(LocalError, match="sequencer devnet"):
        MixedTraffic(network.genesis, {}, {}, 1, SHARE)


def test_impossible_share_of_bundles_is_rejected(network: NetworkSpec) -> None:
    with pytest.raises(LocalError, match="--bundles"):
        make_traffic(network, 1.1)


def test_pool_supplies_rejected_transactions_first_and_in_order(network: NetworkSpec) -> None:
    pool = TxPool(make_traffic(network))
    pool.fill(4, 1)
    first, _, third = (pool.pop(1) for _ in range(3))
    pool.put(third)
    pool.put(first)
    assert [pool.pop(1).number for _ in range(4)] == [0, 2, 3, 4]


def test_pool_signs_on_demand_beyond_its_memory_limit(network: NetworkSpec) -> None:
    pool = TxPool(make_traffic(network), max_bytes=2_000)
    pool.fill(20, 1)
    assert 0 < pool.weight < 5
    assert [pool.pop(1).number for _ in range(20)] == list(range(20))
