"""While a bundle is pending, the commands say that it is ordered and which rollup it awaits."""

import json
import re
from pathlib import Path
from subprocess import CompletedProcess

import pytest

from sequencer.api.encoding import to_hex
from sequencer.sdk.evm import derive_key
from sequencer.testing import Devnet
from tests.support.devnet import run_cli, run_json
from tests.support.tools import needs_engine

pytestmark = pytest.mark.devnet(1, "alpha,bank:transfer:executors=1,hotel:transfer:executors=1", time="virtual", seed=1)


def write_payments(directory: Path, *rollups: str) -> str:
    """Write the draft of a bundle in which Alice pays Bob on each rollup, and return its path."""
    payment = {"name": "transfer", "arguments": ["gold", "bob", 1]}
    legs = [{"rollup": rollup, "signer": "alice", "operations": [payment]} for rollup in rollups]
    path = directory / "bundle.json"
    path.write_text(json.dumps({"payer": "alice", "legs": legs}))
    return str(path)


def list_waits(command: CompletedProcess[str]) -> list[str]:
    """Return the sentence of each line that reports an ordered bundle."""
    return re.findall(r"(?m)^Ordered at height \d+\. (.*)$", command.stderr)


def test_quick_bundle_prints_no_progress(devnet: Devnet, tmp_path: Path) -> None:
    command = run_cli(devnet, "bundle", "send", write_payments(tmp_path, "bank", "hotel"))
    assert command.returncode == 0
    assert re.fullmatch(r"sending transaction 0x\w+\n", command.stderr)


@pytest.mark.parametrize("options", [[], ["--encrypt"]])
def test_pending_bundle_names_only_the_silent_rollup_once_and_leaves_the_json_intact(
    devnet: Devnet, tmp_path: Path, options: list[str]
) -> None:
    devnet.kill("hotel-0")
    command = run_cli(devnet, "bundle", "send", write_payments(tmp_path, "alpha", "bank", "hotel"), "--json", *options)
    result = json.loads(command.stdout)
    assert result["reason"] == "TIMEOUT:hotel"
    assert list_waits(command) == ["The bundle is waiting for a verdict from hotel."]
    assert f"Ordered at height {result['height']}." in command.stderr


def test_long_wait_and_an_error_name_the_silent_node(devnet: Devnet, tmp_path: Path) -> None:
    devnet.pause("hotel-0")
    node = f"hotel-0 ({devnet.get_url('hotel-0')})"
    command = run_cli(devnet, "bundle", "send", write_payments(tmp_path, "bank", "hotel"))
    assert re.search(rf"(?m)^Still waiting: .*no status from {re.escape(node)}$", command.stderr)
    assert run_cli(devnet, "status", "--rpc", "hotel-0").stderr.startswith(f"error: {node}: ")


def test_payment_behind_other_bundles_names_the_rollup_that_the_first_awaits(devnet: Devnet, tmp_path: Path) -> None:
    devnet.kill("hotel-0")
    run_json(devnet, "bundle", "send", write_payments(tmp_path, "bank", "hotel"), "--no-wait")
    second = run_json(devnet, "bundle", "send", write_payments(tmp_path, "alpha", "bank"), "--no-wait")
    devnet.wait_for_height(["val0"], devnet.get_height("val0") + 2)
    assert run_json(devnet, "bundle", "trace", second["id"])["awaited_rollups"] == ["hotel"]

    command = run_cli(devnet, "account", "send", "--from", "alice", "--to", "bob", "--amount", "1")
    assert command.returncode == 0, command.stderr
    assert list_waits(command)[0] == "The bundle is behind an earlier one, and so is waiting for a verdict from hotel."
    assert run_json(devnet, "bundle", "trace", second["id"])["awaited_rollups"] == []


@needs_engine
@pytest.mark.devnet(1, "left:evm:executors=1,right:evm:executors=1", time="virtual", seed=1)
@pytest.mark.parametrize("options", [[], ["--payer", "alice"], ["--payer", "alice", "--encrypt"]])
def test_pending_bundle_of_ethereum_legs_names_the_silent_rollup(devnet: Devnet, options: list[str]) -> None:
    recipient = to_hex(bytes([7]) * 20)
    legs = ["--leg", "left", recipient, "--leg", "right", recipient]
    signing = ["--private-key", to_hex(derive_key(0)), "--gas-limit", "100000"]
    devnet.drop("verdicts", sender="right-0")  # The executor still answers the reads that signing needs.
    command = run_cli(devnet, "bundle", "send", *legs, *signing, "--json", *options)
    assert json.loads(command.stdout)["reason"] == "TIMEOUT:right"
    assert list_waits(command) == ["The bundle is waiting for a verdict from right."]
