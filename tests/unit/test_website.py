"""The hooks of the documentation site. CI also runs `mkdocs build --strict`, which checks every link."""

from pathlib import Path

import pytest

pytest.importorskip("mkdocs", reason="needs `uv sync --group docs`")

from scripts.website.hooks import ROOT, expand_patterns, find_rules, link_rules, rewrite_links


@pytest.mark.parametrize(
    ("page", "link", "expected"),
    [
        ("docs/guides/evm.md", "../../specs/extensions/rpc.md#errors", "../specs/extensions/rpc.md#errors"),
        ("specs/README.md", "../docs/guides/evm.md", "../guides/evm.md"),
        ("docs/index.md", "../sequencer/protocol/errors.py", "sequencer/protocol/errors.py.md"),
        ("docs/index.md", "../specs/vectors/", "specs/vectors/files.md"),
        ("CONTRIBUTING.md", ".ci/release", "ci/release.md"),
        ("README.md", "docs/latency-throughput.svg", "latency-throughput.svg"),
    ],
)
def test_link_to_repository_file_points_to_its_copy_in_the_site(page: str, link: str, expected: str) -> None:
    targets: list[Path] = []
    assert rewrite_links(f"[`text`]({link})", ROOT / page, targets) == f"[`text`]({expected})"
    assert targets == [((ROOT / page).parent / link.partition("#")[0]).resolve()]


@pytest.mark.parametrize(
    "text", ["[a](missing.py)", "[a](../..)", "[a](https://example.org)", "`[a](../LICENSE)`", "```\nf[0](..)\n```"]
)
def test_code_and_links_to_no_repository_file_are_unchanged(text: str) -> None:
    targets: list[Path] = []
    assert rewrite_links(text, ROOT / "docs/index.md", targets) == text
    assert targets == []


def test_rule_id_becomes_a_link_to_its_heading() -> None:
    linked = link_rules("See A8f.", ROOT / "docs/index.md", find_rules())
    assert linked == 'See [A8f](../specs/core/deadlines.md#a8f--timeouts "A8f · Timeouts").'


@pytest.mark.parametrize("text", ["`A8f`", "```\nA8f\n```", "### A8f · Timeouts", "[A8f](a.md)", "the L1", "P99"])
def test_code_headings_links_and_other_names_get_no_link_to_a_rule(text: str) -> None:
    assert link_rules(text, ROOT / "docs/index.md", find_rules()) == text


def test_pattern_in_nav_expands_to_matching_unlisted_pages() -> None:
    nav = [{"Guides": ["guides/a.md", "guides/*.md"]}]
    assert expand_patterns(nav, ["guides/b.md", "other.md"]) == [{"Guides": ["guides/a.md", "guides/b.md"]}]
