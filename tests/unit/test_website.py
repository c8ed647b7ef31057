"""The hooks of the documentation site. CI also runs `mkdocs build --strict`, which checks every link."""

from __future__ import annotations

from pathlib import Path

import pytest

pytest.importorskip("mkdocs", reason="needs `uv sync --group docs`")

from scripts.website.hooks import ROOT, expand_patterns, rewrite_links


@pytest.mark.parametrize(
    ("page", "link", "expected"),
    [
        ("docs/guides/evm.md", "../../specs/extensions/rpc.md#errors", "../specs/extensions/rpc.md#errors"),
        ("specs/README.md", "../docs/guides/evm.md", "../guides/evm.md"),
        ("docs/index.md", "../sequencer/protocol/errors.py", "sequencer/protocol/errors.py.md"),
        ("docs/index.md", "../specs/vectors/", "specs/vectors/files.md"),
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


def test_pattern_in_nav_expands_to_matching_unlisted_pages() -> None:
    nav = [{"Guides": ["guides/a.md", "guides/*.md"]}]
    assert expand_patterns(nav, ["guides/b.md", "other.md"]) == [{"Guides": ["guides/a.md", "guides/b.md"]}]
