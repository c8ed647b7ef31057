"""`load`, the dashboard and `Checker` send their bundles to the same groups of rollups, on any network."""

from collections.abc import Sequence

from hypothesis import example, given, settings
from hypothesis import strategies as st

from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.item import check_item
from sequencer.sdk.builder import Account
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.supervision.samples import SampleSender
from sequencer.testing.devnet.traffic.legs import MAX_GROUP_ROLLUPS, Legs
from sequencer.testing.load.mixed import MixedTraffic

KINDS = [
    "transfer",
    "key_value",
    "data",
    "evm",
    "transfer:executors=1",
    "evm:executors=1",
    "geth:executors=1",
    "transfer:executors=1:security=optimistic",
    "evm:executors=1:security=optimistic",
    "transfer:executors=1:security=validity",
]
CLIENT = "client:executors=1"
"""Only `Checker` can make legs for this kind."""


def make_network(kinds: Sequence[str]) -> NetworkSpec:
    rollups = ",".join(f"r{index}:{kind}" for index, kind in enumerate(kinds))
    return generate_network(DevnetConfig(1, rollups, 1))


def assert_spanning(bundles: Sequence[Sequence[int]], rollups: Sequence[Rollup]) -> None:
    """Assert that each bundle, which is a list of rollup ids, spans several rollups, and that all rollups take part."""
    for bundle in bundles:
        assert 2 <= len(set(bundle)) <= MAX_GROUP_ROLLUPS
    assert {rollup_id for bundle in bundles for rollup_id in bundle} == {rollup.id for rollup in rollups}


@given(st.lists(st.sampled_from([*KINDS, CLIENT]), min_size=2, max_size=8))
@example(["transfer"] * 4)
@example(["evm"] * 4)
def test_each_group_spans_several_rollups_and_every_rollup_is_in_one(kinds: list[str]) -> None:
    genesis = make_network(kinds).genesis
    groups = Legs(genesis, ledgers=[rollup.name for rollup in genesis.rollups]).groups
    assert_spanning([[rollup.id for rollup in group] for group in groups], genesis.rollups)
    for evm in (rollup for rollup in genesis.rollups if rollup.is_embedded_evm):
        partners = {rollup.id for group in groups if evm in group for rollup in group if rollup.is_external}
        assert len(partners) <= 1, "bundles with consecutive nonces could overtake each other"


@settings(max_examples=40)
@given(st.lists(st.sampled_from(KINDS), min_size=2, max_size=5))
@example(["transfer:executors=1", "transfer:executors=1"])
def test_each_bundle_of_load_is_valid_and_spans_several_rollups_and_every_rollup_takes_part(kinds: list[str]) -> None:
    network = make_network(kinds)
    accounts = {account.name: Account(account.seed, account.name) for account in network.accounts}
    traffic = MixedTraffic(network.genesis, accounts, {"load0": (0,) * 16}, height=0, bundle_share=1)
    bundles = []
    for number in range(10):
        item = check_item(traffic.make(number, 1).item_bytes, network.genesis.item_rules, verify_ed25519)
        assert isinstance(item, SignedBundle | EvmBundle), item
        bundles.append(item.bundle.rollups if isinstance(item, SignedBundle) else item.rollups)
    assert_spanning(bundles, network.genesis.rollups)


@given(st.lists(st.sampled_from(KINDS), min_size=2, max_size=8), st.booleans())
@example(["transfer:executors=1", "transfer:executors=1"], True)
def test_each_bundle_of_a_button_spans_two_rollups_and_every_rollup_takes_part(
    kinds: list[str], should_commit: bool
) -> None:
    genesis = make_network(kinds).genesis
    legs = Legs(genesis)
    sender = SampleSender(genesis)
    presses = MAX_GROUP_ROLLUPS * len(legs.groups)
    bundles = [[rollup.id for rollup in sender.take_rollups(legs, should_commit)] for _ in range(presses)]
    assert_spanning(bundles, genesis.rollups)
