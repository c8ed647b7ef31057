"""No public name of a release goes unless the changelog gives its upgrade step."""

from pathlib import Path

import pytest

from scripts.public_names import DIRECTORY, Name, list_names, parse_names, read_names, record_names
from sequencer import __version__
from tests.support.changelog import STEP_VERBS, UNRELEASED, find_silent_removals, read_incompatible_changes
from tests.support.repository import ROOT

OLDEST_RELEASE = "0.7.0"
CHANGES = read_incompatible_changes((ROOT / "CHANGELOG.md").read_text())
RELEASES = [version for version in CHANGES if version != UNRELEASED]
COVERED_RELEASES = RELEASES[: RELEASES.index(OLDEST_RELEASE) + 1]

SAMPLE = [
    "python sequencer.sdk.Client.send(timeout)",
    "python sequencer.sdk.Client.wait(timeout)",
    "python sequencer.sdk.Sender.close(linger)",
    "python sequencer.sdk.Sender.name",
    "command sequencer chaos --seed",
    "command sequencer chaos --time virtual",
    "command sequencer simulate --seed",
    "setting name",
]


@pytest.fixture(scope="module")
def names() -> set[Name]:
    return list_names()


def test_every_release_has_a_list_of_names() -> None:
    assert COVERED_RELEASES[0] == __version__, "the changelog needs a section for this version"
    recorded = {path.stem for path in DIRECTORY.iterdir()}
    assert recorded == set(COVERED_RELEASES), "record a new release with `uv run python scripts/public_names.py`"


@pytest.mark.parametrize(
    ("release", "successor"), list(zip(COVERED_RELEASES, [UNRELEASED, *COVERED_RELEASES], strict=False))
)
def test_each_name_of_a_release_remains_in_the_next_or_has_an_upgrade_step(
    release: str, successor: str, names: set[Name]
) -> None:
    # Only the next section counts, so that an entry cannot excuse a later removal of the same name.
    before = read_names(DIRECTORY / f"{release}.txt")
    after = names if successor == UNRELEASED else read_names(DIRECTORY / f"{successor}.txt")
    silent = find_silent_removals(before, after, CHANGES.get(successor, []))
    assert not silent, (
        f"these names of {release} have gone: {', '.join(silent)}. Restore them, unless users gain from this. "
        f'In that case, add "- `NAME` is gone." to "Incompatible changes" under "{successor}" in CHANGELOG.md, '
        f"followed by an upgrade step that begins with one of {', '.join(STEP_VERBS)}."
    )


def test_list_has_each_kind_of_name(names: set[Name]) -> None:
    expected = [
        "python sequencer.sdk.sign_bundle(bundle)",
        "python sequencer.sdk.evm.keccak(data)",
        "python sequencer.sdk.Client.__init__(urls)",
        "python sequencer.sdk.Client.min_heights",
        "python sequencer.sdk.SyncClient.transact(payer)",
        "python sequencer.sdk.Genesis.from_bytes(data)",
        "python sequencer.sdk.Bundle.no_verdict",
        "python sequencer.sdk.Status.COMMIT",
        "python sequencer.testing.Devnet.attach",
        "command sequencer bundle send --rpc",
        "command sequencer bundle send ETH_PRIVATE_KEY",
        "command sequencer chaos --time virtual",
        "command sequencer example wallet",
        "rpc seq_sendBundle.transaction",
        "rpc SubmissionResponse.status.held",
        "rpc errors.NOT_FINAL",
        "setting rpc.limits.max_write_seconds",
        "parameter timeout_ticks",
        "typescript BundleRequest",
    ]
    assert parse_names(expected) - names == set()


def test_recorded_list_has_all_names_and_is_never_replaced(names: set[Name], tmp_path: Path) -> None:
    path = tmp_path / f"{__version__}.txt"
    assert record_names(tmp_path) == 0
    assert read_names(path) == names
    path.write_text("setting: name\n")
    assert record_names(tmp_path) == 2
    assert path.read_text() == "setting: name\n"


def find_after_removing(removed: str, section: str) -> list[str]:
    """Return the silent removals if `SAMPLE` loses a name with all below it, and "Unreleased" has this text."""
    before = parse_names(SAMPLE)
    words = max(parse_names([removed]), key=len)
    after = {name for name in before if name[: len(words)] != words}
    older = "## 1.0.0 (2030-01-01)\n\n### Incompatible changes\n\n- `Sender` is gone. Use `Client`.\n"
    changes = read_incompatible_changes(f"# Changelog\n\n## {UNRELEASED}\n\n{section}\n\n{older}")
    return find_silent_removals(before, after, changes[UNRELEASED])


@pytest.mark.parametrize(
    ("removed", "entry"),
    [
        ("python sequencer.sdk.Client.send.timeout", "`Client.send(timeout)` is gone. Use `trio.fail_after`."),
        ("python sequencer.sdk.Sender.close.linger", "Closing is fast. **`linger` is\n  gone.** Delete it."),
        ("python sequencer.sdk.Sender", "`Other` and `sdk.Sender` are gone. They were slow.\n  Use `Client`."),
        ("command sequencer chaos", "The command `sequencer chaos` is gone. Run `simulate`."),
        ("command sequencer chaos --seed", "`chaos --seed` is gone. Pass `--seeds`."),
        ("setting name", "`setting.name` is gone. Delete it from `config.toml`."),
    ],
)
def test_removal_passes_only_with_its_entry(removed: str, entry: str) -> None:
    assert find_after_removing(removed, "") == [removed]
    assert find_after_removing(removed, f"### Fixed\n\n- {entry}") == [removed]
    assert find_after_removing(removed, f"### Incompatible changes\n\n- {entry}\n\n### Fixed\n\n- A bug.") == []


@pytest.mark.parametrize(
    ("removed", "entry"),
    [
        ("python sequencer.sdk.Client.send.timeout", "`timeout` is gone. Delete it."),
        ("python sequencer.sdk.Client.send.timeout", "`Client` is gone. Use `Sender`."),
        ("python sequencer.sdk.Client.send.timeout", "`Client.wait(timeout)` is gone. Delete it."),
        ("python sequencer.sdk.Sender", "`Sender` reports a new fate. Use `Fate.UNSENT`."),
        ("python sequencer.sdk.Sender", "`Sender.name` is gone. Delete it."),
        ("python sequencer.sdk.Sender", "`Queue` is gone, unlike `Sender`. Use `Sender`."),
        ("python sequencer.sdk.Sender", "`Sender` is gone."),
        ("python sequencer.sdk.Sender", "`Sender` is gone. Users disliked it.\n- Use a newer Python."),
        ("command sequencer chaos --seed", "`--seed` is gone. Pass `--seeds`."),
        ("setting name", "`name` is gone. Delete it."),
    ],
)
def test_entry_that_is_ambiguous_is_about_another_name_or_lacks_a_step_excuses_nothing(
    removed: str, entry: str
) -> None:
    assert find_after_removing(removed, f"### Incompatible changes\n\n- {entry}") == [removed]
