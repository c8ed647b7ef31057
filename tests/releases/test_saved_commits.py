"""A receipt of 0.9.0 counts as a commit only if it shows that its bundle had a verdict (A21).

The archive has the genesis of a devnet of that release, and four of its receipts, each of which has the outcome COMMIT.
"""

import json
import tarfile
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from sequencer import sdk
from sequencer.cli.tracing.outcomes import describe_status
from sequencer_spec.encoding import encode
from sequencer_spec.generators import samples
from tests.support.tools import needs_node
from tests.support.typescript import compile_package, run_node

STATUSES = {
    "attested": "committed",  # Its rollup takes no bundle without a verdict.
    "immediate": "published",  # This escape was decided too early for a verdict.
    "ordinary": "ambiguous",  # This payment on an optimistic rollup had a verdict.
    "waited": "ambiguous",  # This void escape waited behind that payment.
}
SCRIPT = """
import { readFileSync } from "node:fs";
import { decodeGenesis } from "./package/dist/src/index.js";
import { openReceipt } from "./package/dist/src/receipts.js";

const read = (path) => new Uint8Array(readFileSync(path));
const genesis = decodeGenesis(read("genesis.bin"));
console.log(JSON.stringify(process.argv.slice(1).map((name) => openReceipt(genesis, read(`${name}.receipt`)).status)));
"""


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    with tarfile.open(Path(__file__).with_name("receipts-0.9.0.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="data")
    return tmp_path


@pytest.mark.parametrize("name", STATUSES)
def test_A21_python_sdk_reports_only_what_an_old_receipt_shows(directory: Path, name: str) -> None:
    genesis = sdk.Genesis.from_bytes((directory / "genesis.bin").read_bytes())
    receipt = sdk.verify_receipt((directory / f"{name}.receipt").read_bytes(), genesis, sdk.verify_ed25519)
    assert describe_status(receipt.status) == STATUSES[name]


@pytest.mark.parametrize("name", STATUSES)
def test_A21_upgraded_client_reads_an_old_receipt_under_the_version_of_its_epoch(directory: Path, name: str) -> None:
    old = sdk.Genesis.from_bytes((directory / "genesis.bin").read_bytes())
    later = sdk.Genesis.from_bytes(encode(samples.make_continuation(samples.GENESIS, epoch=1_000)))
    upgraded = replace(old, protocol_version=later.protocol_version, predecessor=later.predecessor)
    history = SimpleNamespace(get_genesis=lambda _: old, get_committee=old.get_committee)
    receipt = sdk.verify_receipt((directory / f"{name}.receipt").read_bytes(), upgraded, sdk.verify_ed25519, history)
    assert describe_status(receipt.status) == STATUSES[name]


@pytest.mark.release
@needs_node
def test_A21_typescript_client_reports_only_what_an_old_receipt_shows(directory: Path) -> None:
    compile_package(directory)
    output = run_node(directory, "--input-type=module", "--eval", SCRIPT, *STATUSES)
    assert json.loads(output) == list(STATUSES.values())
