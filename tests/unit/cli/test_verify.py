"""`sequencer proof verify` checks binary and JSON evidence without network access."""

import json
import socket
from pathlib import Path
from typing import Any, NoReturn

import pytest

from sequencer.cli.main import main
from sequencer.node.genesis.network import NetworkSpec
from sequencer.node.genesis.rollups import DEFAULT_ROLLUPS
from sequencer.protocol.chain.evidence import SignedDigest, encode_evidence, find_equivocation
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.devnet.network import DevnetConfig, generate_network

NETWORK = generate_network(DevnetConfig(4, DEFAULT_ROLLUPS, 5))


def make_evidence(network: NetworkSpec, signer: int = 2, view: int = 9) -> bytes:
    """Return evidence that a validator voted both to nullify and to finalize one view (X3)."""
    key = network.keys[signer].key_sets[0].consensus
    votes = []
    for kind, digest in ((SignatureKind.NULLIFY, ZERO_DIGEST), (SignatureKind.FINALIZE, bytes(31) + b"1")):
        message = compute_signing_bytes(network.genesis.network_id, 0, kind, view, digest)
        votes.append(SignedDigest(kind, 0, signer, view, digest, Ed25519Signer(key).sign(message)))
    evidence = find_equivocation(*votes)
    assert evidence is not None
    return encode_evidence(evidence)


def make_element(data: bytes) -> dict[str, str]:
    return {"rule": "X3", "bytes": "0x" + data.hex()}


@pytest.fixture
def genesis(tmp_path: Path) -> Path:
    path = tmp_path / "genesis.bin"
    path.write_bytes(NETWORK.genesis.to_bytes())
    return path


def verify(path: Path, genesis: Path, capsys: pytest.CaptureFixture[str]) -> tuple[int, list[dict[str, Any]]]:
    """Run the command and return its exit code and per-file results."""
    status = main(["proof", "verify", str(path), "--genesis", str(genesis), "--json"])
    return status, [json.loads(line) for line in capsys.readouterr().out.splitlines()[:-1]]


def write(path: Path, form: str, data: bytes) -> Path:
    """Write evidence in one of the forms that are accepted."""
    values: dict[str, object] = {
        "element": make_element(data),
        "list": [make_element(data)],
        "response": {"jsonrpc": "2.0", "id": 1, "result": [make_element(data)]},
    }
    path.write_bytes(data if form == "bytes" else json.dumps(values[form]).encode())
    return path


@pytest.mark.parametrize("form", ["bytes", "element", "list", "response"])
def test_valid_evidence_in_any_format_names_the_offender_without_opening_a_socket(
    form: str, tmp_path: Path, genesis: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:

    def forbid_socket(*_: object, **__: object) -> NoReturn:
        raise AssertionError("verify opened a socket")

    monkeypatch.setattr(socket, "socket", forbid_socket)
    status, results = verify(write(tmp_path / "evidence", form, make_evidence(NETWORK)), genesis, capsys)
    assert status == 0
    assert [(result["valid"], result["rule"], result["validator"], result["view"]) for result in results] == [
        (True, "X3", "val2", 9)
    ]


@pytest.mark.parametrize("form", ["bytes", "element", "list", "response"])
def test_evidence_with_a_corrupted_signature_exits_1(
    form: str, tmp_path: Path, genesis: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    changed = bytearray(make_evidence(NETWORK))
    changed[-1] ^= 1
    status, results = verify(write(tmp_path / "evidence", form, bytes(changed)), genesis, capsys)
    assert status == 1
    assert "signature" in results[0]["reason"]


@pytest.mark.parametrize("text", ["[]", "{", '{"bytes": "0x"}', '[{"rule": "X1"}]', '{"result": 1}'])
def test_json_without_evidence_exits_1(
    text: str, tmp_path: Path, genesis: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "evidence.json"
    path.write_text(text)
    status, results = verify(path, genesis, capsys)
    assert (status, [result["valid"] for result in results]) == (1, [False])


def test_invalid_list_entry_is_reported_by_index_and_fails_the_file(
    tmp_path: Path, genesis: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    other = generate_network(DevnetConfig(4, DEFAULT_ROLLUPS, 6))
    path = tmp_path / "evidence.json"
    path.write_text(json.dumps([make_element(make_evidence(NETWORK)), make_element(make_evidence(other))]))
    status, results = verify(path, genesis, capsys)
    assert (status, [result["valid"] for result in results]) == (1, [True, False])
    assert results[1]["file"] == f"{path}[1]"
