"""Each release has its samples, which are complete, unchanged and free of private data."""

import re
import tarfile
from fnmatch import fnmatch
from pathlib import Path

import pytest
from msgspec.structs import replace

from sequencer.api.contracts import CREATE2_DEPLOYER_CODE
from tests.releases.archives import find_private_data, pack
from tests.releases.opening import each_release, each_release_only_newest_in_ci
from tests.releases.samples import (
    DIGESTS,
    Release,
    compute_digests,
    find_samples_with_formats,
    list_releases,
    list_sampled_releases,
    parse_version,
)
from tests.support.repository import ROOT

FIRST_COVERED_VERSION = (0, 7, 0)
RECORD_COMMAND = "`uv run python -m tests.releases.record_samples COMMIT`"
MAX_RELEASE_BYTES = 1_500_000

KINDS = {
    "devnet": {
        "net/devnet.json": b"rollups",
        "net/val0/config.toml": b"[storage]",
        "net/val0/accounts.json": b"alice",
        "net/val0/address_book.json": b"envelope",
        "net/val0/genesis.bin": b"",
        "net/val0/store_format": b"",
        "net/val0/blocks/*.seg": b"order 17",
        "net/val0/votes/*.log": b"",
        "net/val0/snapshots/*.snapshot": b"ssq-snapshot-",
        "net/val0/archive.sqlite": b"SQLite",
        "net/val0/index.sqlite": b"SQLite",
        "net/val0/epochs/*2.proof": b"",
        "net/val0/claims/*.claims": b"gold",
        "net/val0/state/*.sst": b"",
        "net/val0/transactions.log": b"transfer",
        "net/val0/lineage": b"",
        "net/val0/upgrades/*/export": b"ssq-export-",
        "net/gamma-0/successor": b"",
        "late-node/rollup.bin": b"late",
        "upgrade.toml": b"last_epoch",
        "exports/*.export": b"kv/pending",
        "bundles/*.json": b"legs",
        "proofs/commit": b"ssq-receipt-",
        "proofs/inclusion": b"ssq-inclusion-",
        "proofs/list": b"ssq-list-",
        "proofs/absence": b"ssq-absence-",
        "proofs/state": b"ssq-state-",
        "proofs/solvency": b"ssq-solvency-",
        "proofs/effects": b"ssq-effects-",
        "proofs/verdict": b"ssq-certificate-",
        "state/sequencer/*/epochs/*.proof": b"",
        "state/sequencer/*/epochs/*.genesis": b"",
        "state/sequencer/*/rollups": b"gamma",
    },
    "clients": {
        "net/chain-0/payloads.sqlite": b"SQLite",
        "net/chain-0/gateway-transactions.log": b"",
        "net/dark-0/client/*/secret-usage.json": b"",
        "state/sequencer/prover/*/*.fold": b"",
    },
    "byzantine": {"net/val0/evidence.log": b"ssq-evidence-", "proofs/evidence": b"ssq-evidence-"},
    "fork": {"net/forks/*.sqlite": b"SQLite"},
    "homes": {
        "net/solo/config.toml": b"[p2p]",
        "net/solo/keys/consensus.pem": b"ENCRYPTED",
        "keyring/*.pem": b"ENCRYPTED",
        "member/member.json": b"member",
        "upgrade.toml": b"last_epoch",
    },
    "bridge": {"net/deployment.json": b"deploy", "state/sequencer/*/payments/*.json": b"deposit"},
    "replay": {"replay.json": b"seed"},
}
"""The kinds of file that each sample must have, as a pattern of names with something that such a file contains."""


def test_each_release_in_the_changelog_has_samples_of_its_formats() -> None:
    listed = re.findall(r"^## (\d+\.\d+\.\d+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    covered = sorted(
        (version for version in listed if parse_version(version) >= FIRST_COVERED_VERSION), key=parse_version
    )
    releases = list_releases()
    assert [release.version for release in releases] == covered, f"record the release with {RECORD_COMMAND}"
    assert [release.version for release in releases if find_samples_with_formats(release) is None] == []


def test_release_without_samples_is_covered_only_if_no_format_has_changed() -> None:
    newest = list_sampled_releases()[-1]
    later = replace(newest, version="999.0.0")
    assert find_samples_with_formats(later) == newest
    assert find_samples_with_formats(replace(later, formats=dict.fromkeys(newest.formats, "0"))) is None


def test_no_sample_has_been_edited_or_deleted() -> None:
    found = [line for release in list_releases() for line in compute_digests(release)]
    assert sorted(found) == sorted(DIGESTS.read_text().splitlines()), "restore the samples with git; they never change"


@each_release
def test_samples_have_every_kind_of_file(release: Release) -> None:
    missing = []
    for sample, kinds in KINDS.items():
        unseen = dict(kinds)
        with tarfile.open(release.directory / f"{sample}.tar.xz") as archive:
            for member in archive:
                patterns = [pattern for pattern in unseen if fnmatch(member.name, pattern)]
                if patterns and member.size and (file := archive.extractfile(member)):
                    data = file.read()
                    unseen = {key: part for key, part in unseen.items() if key not in patterns or part not in data}
        missing += [f"{sample}: {pattern}" for pattern in unseen]
    assert missing == []


@each_release_only_newest_in_ci
def test_samples_are_small_and_have_no_private_data(release: Release) -> None:
    assert sum(path.stat().st_size for path in release.list_archives()) <= MAX_RELEASE_BYTES
    assert [finding for path in release.list_archives() for finding in find_private_data(path)] == []


@pytest.mark.parametrize("data", [b'{"home": "/tmp/net"}', b"host.identitylaptop", CREATE2_DEPLOYER_CODE])
def test_private_data_in_an_archive_is_found(data: bytes, tmp_path: Path) -> None:
    (directory := tmp_path / "sample").mkdir()
    (directory / "file").write_bytes(data)
    pack(directory, tmp_path / "sample.tar.xz")
    assert len(list(find_private_data(tmp_path / "sample.tar.xz"))) == 1
