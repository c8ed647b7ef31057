"""Each cell of the table of kinds is tried on a network that has a rollup of that kind."""

import re
from collections.abc import Callable, Iterator
from dataclasses import fields, replace
from unittest.mock import Mock

import pytest

from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from sequencer.execution.engine.startup import start_engine
from sequencer.node.genesis.rollups import RollupConfig
from sequencer.node.genesis.vaults import install_vaults
from sequencer.protocol.chain.directory import QUOTA_UNIT, Listing, RollupRequest, make_listing_key
from sequencer.protocol.chain.kinds import KINDS, PLUGIN, REFUSALS, VM_NAMES, Feature, Kind, Security
from sequencer.protocol.codec import decode
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.protocol.ethereum.state import sum_balances
from sequencer.protocol.items.bundle import Bundle, Leg
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.control import EditChain, make_control_leg
from sequencer.protocol.items.extensions.encrypted_bundle import make_encrypted_bundle
from sequencer.protocol.items.extensions.inbox import Deposit
from sequencer.protocol.items.extensions.secured_bundle import is_escape
from sequencer.protocol.items.extensions.wrapper import make_plain_leg
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Rejection, Status
from sequencer.protocol.items.plaintext_checks import check_plaintext
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.sdk import Account, BundleBuilder
from sequencer.sdk.bridge import Bridge
from sequencer.sdk.bridge.vault import list_backed_rollups
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.traffic.legs import Legs, make_creations
from sequencer.testing.devnet.traffic.signer import EthereumSender, TrafficPayer, TrafficSigner
from sequencer.vm import discovery
from sequencer.vm.registry import BUILTIN_VMS
from tests.support.core.execution import make_child
from tests.support.core.inbox import L1, certify_range, make_next_range
from tests.support.plugins import install_example
from tests.support.repository import ROOT


@pytest.fixture(scope="module", autouse=True)
def plugin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    install_example(site := tmp_path_factory.mktemp("site"))
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(site)
        discovery._list_entry_points.cache_clear()
        yield
    discovery._list_entry_points.cache_clear()


def accept_signature(public_key: bytes, message: bytes, signature: bytes) -> bool:
    return True


class Network:
    """A validator's engine for the rollup that an example of `--rollups` describes, and for an embedded EVM rollup."""

    def __init__(self, example: str, has_l1: bool = False) -> None:
        entry = example.replace("NAME", "tried").replace(PLUGIN, "counter").replace("=N", "=1")
        config = DevnetConfig(1, f"{entry},peer:evm", 1, profile="development", l1="anvil" if has_l1 else None)
        network = generate_network(config)
        self.genesis = genesis = replace(network.genesis, l1=L1 if has_l1 else None)
        self.rollup, self.peer = genesis.rollups
        self.engine = start_engine(genesis, vms=discovery.load_node_vms(genesis))
        self.account = Account(network.accounts[0].seed)
        self.sender = EthereumSender(derive_key(0))
        self.payer = TrafficPayer(self.account, 0, 0)
        self.payment = Legs(genesis).make_plain(self.rollup, self.account.address, b"\x77" * 32, 0)

    def make_bundle(self, *legs: Leg, no_verdict: bool = False) -> Bundle:
        return Bundle(self.genesis.network_id, self.account.address, 0, 0, 0, 2**40, (), legs, no_verdict=no_verdict)

    def commits(self, item: bytes | Bundle) -> bool:
        """Execute a block with one item, and return whether everything in it has committed."""
        data = item if isinstance(item, bytes) else SignedBundle(item, (bytes(64),)).item_bytes
        checked = check_item(data, self.genesis.item_rules, accept_signature)
        self.engine.begin(make_child(self.engine.state.header, 1_000), [(data, checked)])
        while not self.engine.step(1_000):
            pass
        return all(each.status is Status.COMMIT for each in self.engine.finish().results)


def try_registration(example: str) -> bool:
    network = Network(example)
    model = network.rollup
    quota = min(model.state_quota, QUOTA_UNIT)
    rate = model.gas_per_second
    request = RollupRequest("new", model.vm, model.seat_accounts, model.plugin, quota, rate, security=model.security)
    try:
        bundle = BundleBuilder(network.genesis).add_rollup(network.account, request).build(network.account, 0, 0)
    except DecodeError:
        return False
    if not network.commits(bundle):
        return False
    listing = network.engine.state.system.get(make_listing_key(3))
    assert isinstance(listing, bytes)
    return decode(listing, Listing, "listing").to_entry(3).rollup.security is model.security


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_H5_every_kind_takes_encrypted_bundles(kind: Kind) -> None:
    example = kind.example
    network = Network(example)
    genesis = network.genesis
    signer = TrafficSigner(genesis)
    rules = genesis.item_rules
    item = signer.sign([network.payment], network.payer, network.sender, is_encrypted=True).item
    allocation = allocate_shares(genesis.committee)
    assert allocation is not None
    header = signer.make_header(network.payer)
    encrypted = make_encrypted_bundle(item.item_bytes, header, [allocation.recipients], bytes(32), gas=200_000)
    assert not isinstance(check_plaintext(item.item_bytes, encrypted, rules, accept_signature), Rejection)


def try_bridge(example: str) -> bool:
    """The SDK must accept the rollup too, because validators credit some ether that could not be withdrawn (B5)."""
    network = Network(example, has_l1=True)
    try:
        Bridge(Mock(genesis=network.genesis), Mock())._get_rollup(network.rollup.name)
    except LocalError:
        return False
    if network.rollup.has_vault:  # tests/integration/init_network/test_vault.py makes the transfers.
        return bool(list_backed_rollups(install_vaults(network.genesis, sum_balances(network.rollup.state))))
    deposit = Deposit(b"\x11" * 20, network.rollup.id, network.sender.address.rjust(32, b"\0"), 5)
    return network.commits(certify_range(network.genesis, make_next_range(network.engine, deposit), signers=[0]))


def try_calls(example: str) -> bool:
    network = Network(example)
    drafts = make_creations([network.peer, network.rollup], bytes(32))
    return network.commits(TrafficSigner(network.genesis).sign(drafts, network.payer, network.sender).item.item_bytes)


def try_controls(example: str) -> bool:
    network = Network(example)
    leg = make_control_leg(network.account.address, EditChain(network.rollup.id, coinbase=b"\x11" * 20))
    return network.commits(network.make_bundle(leg))


def try_escapes(example: str) -> bool:
    network = Network(example)
    leg = network.payment
    if not isinstance(leg, Leg):
        leg = make_plain_leg(network.rollup.id, [network.sender.sign_plain(leg)], network.account.address)
    bundle = network.make_bundle(leg, no_verdict=True)
    return network.commits(bundle) and is_escape(bundle, network.genesis.item_rules.secured_kinds)


ATTEMPTS: dict[Feature, Callable[[str], bool]] = {
    "registration": try_registration,
    "bridge": try_bridge,
    "calls": try_calls,
    "controls": try_controls,
    "escapes": try_escapes,
}


@pytest.mark.parametrize("feature", REFUSALS)
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_feature_works_if_the_table_lists_it_and_else_the_remedy_does(kind: Kind, feature: Feature) -> None:
    works = ATTEMPTS[feature](kind.example)
    assert works == getattr(kind, feature)
    if not works:
        assert ATTEMPTS[feature](*re.findall(r"\((NAME:.*)\)", kind.explain(feature)))


def test_table_names_the_vms_that_are_built_in() -> None:
    assert {vm for kind in KINDS for vm in kind.vms} - {PLUGIN} == set(VM_NAMES) == set(BUILTIN_VMS)


def test_documentation_shows_the_table() -> None:
    rows = [["Kind", "Entry of `--rollups`", *map(str.title, REFUSALS)]]
    rows += [
        [each.name, f"`{each.example}`", *("yes" if getattr(each, name) else "no" for name in REFUSALS)]
        for each in KINDS
    ]
    header, *lines = (f"| {' | '.join(row)} |" for row in rows)
    table = "\n".join([header, "|" + "---|" * len(rows[0]), *lines])
    guide = (ROOT / "docs/guides/external-executors.md").read_text()
    assert f"\n{table}\n\n" in guide, f"replace the table of kinds with:\n{table}"


@pytest.mark.parametrize("command", ["devnet", "init"])
def test_help_names_exactly_the_vms_and_options_that_are_accepted(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    main([command, "--help"])
    text = " ".join(capsys.readouterr().out.split()).partition("An entry of --rollups")[2].partition(" --")[0]
    vms = re.findall(r" VM (.*) or an installed", text)[0].split(", ")
    options = dict(re.findall(r"([a-z_]+)=(\S+)", text))
    options["security"] = re.findall(r"honest: (\S+)", text)[0]
    assert set(vms) == set(BUILTIN_VMS)
    assert set(options) == {each.name for each in fields(RollupConfig)} - {"name", "vm"}
    assert options["security"].split("|") == list(Security)

    def is_accepted(entry: str) -> bool:
        try:
            generate_network(DevnetConfig(1, entry, 1))
        except LocalError:
            return False
        return True

    for vm in vms:
        assert is_accepted(f"r:{vm}") or is_accepted(f"r:{vm}:executors=1")
    for value in options.pop("security").split("|"):
        assert is_accepted(f"r:executors=1:security={value}")
    for name in options:
        entries = f"r:evm:{name}=3", f"r:evm:executors=1:{name}=5000000", f"r:evm:{name}=0x{bytes(20).hex()}"
        assert any(map(is_accepted, entries))
