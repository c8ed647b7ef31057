"""The light client's reactions that the vectors do not show: errors, forks, old values and state sync (E9-E13)."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from sequencer.cli.light import open_archive
from sequencer.cli.main import main
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.light import (
    ForkError,
    LightClient,
    TrustedEpoch,
    TrustExpiredError,
    verify_receipt,
    verify_trusted,
)
from sequencer_spec.encoding import encode
from sequencer_spec.generators.light_client import EPOCH_MS, PERIOD_MS, START_MS, History

HISTORY = History(START_MS, has_open_staking=True)
GENESIS = Genesis.from_bytes(encode(HISTORY.genesis))
CHANGES = [decode(encode(change), EpochChange, "change") for change in HISTORY.changes]
NOW_MS = START_MS + 4 * EPOCH_MS


def make_receipt(epoch: int, height: int, **changes: Any) -> bytes:
    return bytes.fromhex(HISTORY.ask([], HISTORY.commit(epoch, height, **changes))["receipt"][2:])


def make_client() -> LightClient:
    light = LightClient(GENESIS, verify_ed25519)
    for change in CHANGES:
        light.apply(change, NOW_MS)
    return light


def test_E9_expired_client_asks_for_a_starting_point_and_continues_from_it() -> None:
    light = LightClient(GENESIS, verify_ed25519)
    now_ms = START_MS + EPOCH_MS + PERIOD_MS
    with pytest.raises(TrustExpiredError):
        light.apply(CHANGES[0], now_ms)
    light = LightClient(GENESIS, verify_ed25519, TrustedEpoch(2, CHANGES[2].commitment.digest), light.archive)
    light.apply(CHANGES[2], now_ms)
    assert verify_trusted(verify_receipt, make_receipt(3, 35), light, now_ms).height == 35


def test_E10_starting_point_does_not_vouch_for_the_genesis_of_another_network() -> None:
    forged = Genesis.from_bytes(encode(History(START_MS + 1, has_open_staking=True).genesis))
    light = LightClient(forged, verify_ed25519, TrustedEpoch(0, CHANGES[0].commitment.digest))
    with pytest.raises(VerificationError) as raised:
        light.apply(CHANGES[0], NOW_MS)
    assert raised.value.check == "trust.genesis_hash"


def test_E11_block_is_current_only_up_to_the_maximum_age() -> None:
    light = make_client()
    block = verify_trusted(verify_receipt, make_receipt(3, 35, time_ms=NOW_MS), light, NOW_MS)
    light.check_current(block, NOW_MS + 120_000, 120)
    with pytest.raises(VerificationError) as raised:
        light.check_current(block, NOW_MS + 120_001, 120)
    assert raised.value.check == "state.age"


def test_E12_conflicting_certificates_convict_their_common_signers() -> None:
    light = make_client()
    other = decode(encode(HISTORY.end(2, (0, 1, 2))), EpochChange, "change")
    with pytest.raises(ForkError) as raised:
        light.apply(other, NOW_MS)
    assert [(each.kind.rule, each.signer) for each in raised.value.evidence] == [("X6", 0), ("X6", 1)]
    for evidence in raised.value.evidence:
        evidence.verify(GENESIS, verify_ed25519, light)
    with pytest.raises(VerificationError):  # An unsigned contradiction is no fork.
        light.apply(replace(other, certificate=CHANGES[2].certificate), NOW_MS)


class Verify:
    """Runs `sequencer proof verify` with a directory of untrusted epoch changes."""

    def __init__(self, directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self._directory = directory
        self._capsys = capsys
        (directory / "genesis").write_bytes(GENESIS.to_bytes())
        for change in CHANGES:
            open_archive(directory / "epochs").save(change)

    def __call__(self, files: list[bytes], *options: str) -> list[dict[str, Any]]:
        paths = [self._directory / str(number) for number in range(len(files))]
        for path, data in zip(paths, files, strict=True):
            path.write_bytes(data)
        sources = ("--genesis", str(self._directory / "genesis"), "--epochs", str(self._directory / "epochs"))
        main(["proof", "verify", *map(str, paths), *sources, *options, "--json"])
        return [json.loads(line) for line in self._capsys.readouterr().out.splitlines()[:-1]]


def test_E9_verify_accepts_unbonded_signers_only_on_request(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.cli.verification.get_time_ms", lambda: START_MS + 3 * EPOCH_MS + PERIOD_MS)
    verify = Verify(tmp_path, capsys)
    files = [make_receipt(1, 15), make_receipt(3, 35)]
    trust = str(TrustedEpoch(2, CHANGES[2].commitment.digest))
    assert [each["valid"] for each in verify(files)] == [False, False]
    assert [each["valid"] for each in verify(files, "--trust", trust)] == [False, True]
    signers = [each["signers"] for each in verify(files, "--allow-unbonded")]
    assert signers[0] != signers[1] == ["v4", "v5", "v6"]


def test_E12_verify_prints_evidence_for_two_conflicting_files(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.cli.verification.get_time_ms", lambda: NOW_MS)
    verify = Verify(tmp_path, capsys)
    first, second = verify([make_receipt(3, 35), make_receipt(3, 35, time_ms=1)])
    assert (first["valid"], second["valid"]) == (True, False)
    convicted = verify([json.dumps(second["evidence"]).encode()])
    assert [(each["rule"], each["validator"]) for each in convicted] == [("X6", name) for name in ("v4", "v5", "v6")]
