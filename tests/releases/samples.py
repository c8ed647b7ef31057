"""Find and unpack the samples, which are the files that each release has really left on disk.

The directory of a release has its description in `release.json`, and one archive for each sample. An archive is the
working directory of a user of that release. Its `facts.json` says what a later release must find there.
`python -m tests.releases.record_samples COMMIT` adds a release. Nothing is ever edited or deleted afterwards.
"""

import tarfile
from hashlib import sha256
from pathlib import Path

import msgspec

DIRECTORY = Path(__file__).parent
DIGESTS = DIRECTORY / "SHA256SUMS"
"""The digest of each file of each release, in the format of `sha256sum`."""
DESCRIPTION_FILE = "release.json"
FACTS_FILE = "facts.json"
ARCHIVE_SUFFIX = ".tar.xz"
PASSPHRASE = "the passphrase of the samples"
"""It encrypts the keys of the sample `homes`, which belong to no real network."""
ETHEREUM_KEY = "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"
"""The first key of the public test mnemonic, which anvil and devnets fund."""
ETHEREUM_ADDRESS = "0xf39fd6e51aad88f6f4ce6ab8827279cfffb92266"


class Release(msgspec.Struct, frozen=True):
    """A release whose files must open in every later one."""

    version: str
    commit: str
    protocol_version: int
    formats: dict[str, str]
    """The value of each constant in its source that numbers a format, by module and name."""

    @property
    def directory(self) -> Path:
        return DIRECTORY / self.version

    def list_archives(self) -> list[Path]:
        return sorted(self.directory.glob(f"*{ARCHIVE_SUFFIX}"))

    def unpack(self, sample: str, target: Path) -> None:
        with tarfile.open(self.directory / f"{sample}{ARCHIVE_SUFFIX}") as archive:
            archive.extractall(target, filter="tar")


def parse_version(version: str) -> tuple[int, ...]:
    """Return the numbers of a version, by which releases are sorted."""
    return tuple(map(int, version.split(".")))


def list_releases() -> list[Release]:
    """Return the recorded releases, oldest first. One that has changed no format may have no archives."""
    paths = DIRECTORY.glob(f"*/{DESCRIPTION_FILE}")
    releases = [msgspec.json.decode(path.read_bytes(), type=Release) for path in paths]
    return sorted(releases, key=lambda release: parse_version(release.version))


def compute_digests(release: Release) -> list[str]:
    """Return the lines of `DIGESTS` for the files that a release's directory has now."""
    paths = sorted(release.directory.iterdir())
    return [f"{sha256(path.read_bytes()).hexdigest()}  {release.version}/{path.name}" for path in paths]


def list_sampled_releases() -> list[Release]:
    """Return the releases that have samples of their own, oldest first."""
    return [release for release in list_releases() if release.list_archives()]


def find_samples_with_formats(release: Release) -> Release | None:
    """Return the release, or an earlier one, that has samples with the same formats."""
    limit = parse_version(release.version)
    candidates = (other for other in reversed(list_sampled_releases()) if parse_version(other.version) <= limit)
    return next((other for other in candidates if other.formats == release.formats), None)
