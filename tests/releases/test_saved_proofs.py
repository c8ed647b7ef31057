"""The proofs and the trust state that each release has saved verify with the command and with both SDKs."""

import json
from pathlib import Path

import pytest

from sequencer import sdk
from sequencer.cli.light import open_archive
from sequencer.protocol.items.attestation import VerdictList
from sequencer.protocol.light import EvidenceSummary, VerifiedCertificate, VerifiedFile, VerifiedInclusion
from tests.releases.answers import find_differences
from tests.releases.opening import RELEASES, Sample
from tests.support.tools import needs_node
from tests.support.typescript import compile_package, run_node

SCRIPT = Path(__file__).with_name("verify_proofs.mjs")


@pytest.fixture(
    scope="module",
    params=[(release, name) for release in RELEASES for name in ("devnet", "byzantine")],
    ids=lambda param: f"{param[0].version}-{param[1]}",
)
def sample(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, cache_home: Path) -> Sample:
    release, name = request.param
    return Sample(release, name, tmp_path_factory.mktemp(name), cache_home)


@pytest.fixture(scope="module")
def typescript_client(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_package(tmp_path_factory.mktemp("typescript")) / "dist/src/index.js"


def list_subjects(sample: Sample) -> list[dict[str, object]]:
    """Return each proof's file, with the id and the height that its release has read from it."""
    results = [proof["proven"] for proof in sample.facts["proofs"]]
    return [{name: result[name] for name in ("file", "id", "height") if name in result} for result in results]


def describe_subject(proof: VerifiedFile) -> dict[str, object]:
    if isinstance(proof, EvidenceSummary):
        return {"id": f"0x{proof.evidence_id.hex()}"}
    if isinstance(proof, VerifiedCertificate):
        assert isinstance(proof.attestation, VerdictList)
        return {"id": f"0x{proof.attestation.verdicts[0].bundle_id.hex()}"}
    if isinstance(proof, sdk.VerifiedReceipt):
        return {"id": f"0x{proof.bundle_id.hex()}", "height": proof.height}
    if isinstance(proof, VerifiedInclusion):
        return {"id": f"0x{proof.item_id.hex()}", "height": proof.height}
    return {"height": proof.height}


def test_command_proves_the_same_facts_with_the_saved_trust_state(sample: Sample) -> None:
    proofs = sample.facts["proofs"]
    # The trust state has the upgrade, so the first genesis verifies the later files too.
    for genesis in sorted({proof["genesis"] for proof in proofs}):
        expected = [proof["proven"] for proof in proofs if genesis in (proof["genesis"], "first-genesis.bin")]
        *results, _ = sample.run_lines("proof", "verify", *(each["file"] for each in expected), "--genesis", genesis)
        assert list(find_differences(expected, results)) == []


def test_command_verifies_with_the_epoch_changes_of_a_home(sample: Sample) -> None:
    files = [proof["file"] for proof in sample.facts["proofs"] if proof["genesis"] == "first-genesis.bin"]
    result = sample.run("proof", "verify", *files, "--genesis", "first-genesis.bin", "--epochs", "net/val0/epochs")
    assert result == {"verified": len(files), "rejected": 0}


def test_python_sdk_verifies_each_proof(sample: Sample) -> None:
    clients = {}
    for name in {proof["genesis"] for proof in sample.facts["proofs"]}:
        genesis = sdk.Genesis.from_bytes((sample.directory / name).read_bytes())
        archive = open_archive(sample.directory / "state/sequencer" / genesis.hash.hex() / "epochs")
        clients[name] = sdk.LightClient(genesis, sdk.verify_ed25519, archive=archive)
    subjects = []
    for proof in sample.facts["proofs"]:
        light = clients[proof["genesis"]]
        data = (sample.directory / proof["file"]).read_bytes()
        proven = sdk.verify_file(data, light.genesis, sdk.verify_ed25519, light)
        subjects.append({"file": proof["file"], **describe_subject(proven)})
    assert subjects == list_subjects(sample)


@needs_node
def test_typescript_client_verifies_each_proof(sample: Sample, typescript_client: Path) -> None:
    subjects = [json.loads(line) for line in run_node(sample.directory, SCRIPT, typescript_client).splitlines()]
    assert list(find_differences(list_subjects(sample), subjects)) == []
