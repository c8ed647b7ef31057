"""Discovery of plug-in VMs, and the networks and bundles that are built from them."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from sequencer.cli.main import main
from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.chain.genesis import Genesis, Plugin
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.bundle import AccessMode, Leg
from sequencer.sdk import BundleBuilder, operation
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.vm import discovery as plugins
from tests.support.core.execution import ALICE
from tests.support.plugins import install_example, write_distribution


@pytest.fixture(autouse=True)
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    install_example(tmp_path / "site")
    monkeypatch.syspath_prepend(tmp_path / "site")
    plugins._list_entry_points.cache_clear()
    yield tmp_path / "site"
    plugins._list_entry_points.cache_clear()
    for module in ("counter_vm", "other_vm"):
        sys.modules.pop(module, None)


def make_genesis(rollups: str, *state_files: str) -> Genesis:
    return generate_network(DevnetConfig(1, rollups, 1, state_files=state_files)).genesis


def uninstall(site: Path) -> None:
    sys.path.remove(str(site))
    plugins._list_entry_points.cache_clear()


def build_leg(genesis: Genesis) -> Leg:
    builder = BundleBuilder(genesis).add_leg("mine", ALICE, [operation("increment", "visits", 1)])
    return builder.add_leg("alpha", ALICE, []).build(ALICE, 0, 0).legs[0]


@pytest.mark.parametrize(
    "source",
    [
        "raise ImportError('first line\\nsecond line')",
        "raise SystemExit(3)",
        "VM = 5",
        "VM = vm.VMDefinition(version='')",
        "VM = vm.VMDefinition(operations={'Upper': print})",
        "VM = vm.VMDefinition(operations={'mint': print})",
        "VM = vm.VMDefinition(dynamic_operations=['typo'])",
        "VM = vm.VMDefinition(genesis=lambda accounts: accounts['nobody'])",
        "VM = vm.VMDefinition(genesis=lambda accounts: {'a b': 1})",
        "VM = vm.VMDefinition(genesis=lambda accounts: {'a': -1})",
        "VM = vm.VMDefinition(genesis=lambda accounts: {'a': 2**64})",
        "VM = vm.VMDefinition(genesis=lambda accounts: {'a': 'text'})",
    ],
)
def test_broken_plugin_gives_one_line_and_exit_code_2(
    site: Path, source: str, capsys: pytest.CaptureFixture[str]
) -> None:
    (site / "other_vm.py").write_text(f"from sequencer import vm\n{source}\n")
    write_distribution(site, "other", {"other": "other_vm:VM"})
    assert main(["init", "--home", str(site / "net"), "--validators", "a=127.0.0.1:9000", "--rollups", "x:other"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "'other'" in line
    assert make_genesis("mine:counter").rollups[0].plugin == Plugin("1", has_balances=True)


@pytest.mark.parametrize(("name", "check"), [("counter", "vm.ambiguous"), ("amm", "vm.ambiguous"), ("x", "vm.missing")])
def test_name_without_exactly_one_provider_is_refused(site: Path, name: str, check: str) -> None:
    write_distribution(site, "other", {"counter": "other_vm:VM", "amm": "other_vm:VM"})
    with pytest.raises(LocalError) as caught:
        make_genesis(f"mine:{name}")
    assert caught.value.check == check


def test_A40b_node_refuses_another_version() -> None:
    genesis = make_genesis("mine:counter")
    with pytest.raises(LocalError) as caught:
        plugins.load_node_vms(replace(genesis, rollups=(replace(genesis.rollups[0], plugin=Plugin("2", True)),)))
    assert caught.value.check == "vm.version"


def test_A40_only_executors_need_the_plugin_of_an_external_rollup(site: Path) -> None:
    genesis = make_genesis("mine:counter:executors=1,alpha")
    assert ("counter/visits", AccessMode.WRITE) in (build_leg(genesis).access or ())
    uninstall(site)
    assert start_engine(genesis, vms=plugins.load_node_vms(genesis)).state.height == 0
    assert build_leg(genesis).access is None
    with pytest.raises(plugins.PluginError):
        plugins.load_node_vms(genesis, {1})


def test_A7_client_needs_the_plugin_to_declare_the_keys_of_an_embedded_leg(site: Path) -> None:
    genesis = make_genesis("mine:counter,alpha:executors=1")
    assert ("pool/counter/gold", AccessMode.WRITE) in (build_leg(genesis).access or ())
    uninstall(site)
    with pytest.raises(plugins.PluginError):
        build_leg(genesis)


def test_state_file_adds_replaces_and_removes_entries(site: Path) -> None:
    (site / "state.json").write_text('{"counter/new": 5, "owner": "0x01ff", "counter/visits": 0}')
    state = dict(make_genesis("mine:counter", f"mine={site}/state.json").rollups[0].state)
    assert (state["counter/new"], state["owner"], "counter/visits" in state) == (5, b"\x01\xff", False)


@pytest.mark.parametrize("text", ["[]", "{", '{"a b": 1}', '{"a": -1}', '{"a": "0x1"}', '{"balance/a": "0x01"}'])
def test_invalid_state_file_is_refused(site: Path, text: str) -> None:
    (site / "state.json").write_text(text)
    with pytest.raises(LocalError):
        make_genesis("mine:counter", f"mine={site}/state.json")
