"""Run the examples with which the reference introduces bundles, VMs and fault scripts."""

from pathlib import Path
from typing import Any

import pytest

from sequencer import sdk, testing, vm
from sequencer.cli.common import DEFAULT_RPC_URL
from tests.support.repository import read_example


def test_example_bundle_and_example_vm_commit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "tally_vm.py").write_text(read_example(vm.VMDefinition))
    metadata = tmp_path / "tally-1.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Name: tally\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text("[sequencer.vms]\ntally = tally_vm:TALLY\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    with testing.Devnet(validators=1, rollups="alpha,beta,mine:tally") as devnet:
        url = devnet.get_url("val0")
        names: dict[str, Any] = {}
        exec(read_example(sdk).replace(DEFAULT_RPC_URL, url), names)
        assert names["receipt"].status is sdk.Status.COMMIT

        with sdk.SyncClient(url) as client:
            alice = names["alice"]
            names = {**vars(sdk), "alice": alice, "genesis": client.fetch_genesis()}
            exec(read_example(sdk.BundleBuilder), names)
            builder = names["builder"].add_leg("mine", alice, [sdk.operation("count", 60)])
            assert client.transact(builder, alice).status is sdk.Status.COMMIT
            assert client.transact(builder, alice).reason.startswith("NO:mine:FULL")


@pytest.mark.usefixtures("virtual_time")
def test_example_fault_script_finds_no_violation() -> None:
    names: dict[str, Any] = {}
    exec(read_example(testing), names)
    assert names["checker"].samples > 0
