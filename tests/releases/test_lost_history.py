"""The comparison with a sample's answers notices a change that destroys stored history."""

import re
import shutil
from pathlib import Path

import pytest

from tests.releases.answers import find_differences, list_losses, read_answers
from tests.releases.opening import NEWEST, Sample
from tests.support.repository import ROOT
from tests.support.tools import needs_engine


@pytest.mark.parametrize(
    ("new", "paths"),
    [
        ({"list": [{"a": 1, "added": 2}], "current": 5, "added": 3}, []),
        ({"list": [{"a": 2}]}, ["$.list[0].a"]),
        ({"list": [{"a": True}]}, ["$.list[0].a"]),
        ({"list": [{}]}, ["$.list[0].a"]),
        ({"list": []}, ["$.list"]),
        ({"list": [{"a": 1}, {"a": 1}]}, ["$.list"]),
        (None, ["$"]),
    ],
)
def test_new_answer_may_only_add_fields(new: object, paths: list[str]) -> None:
    differences = find_differences({"list": [{"a": 1}], "current": 4}, new, ignored={"current"})
    assert [difference.split()[0] for difference in differences] == paths


@pytest.mark.release
@needs_engine
def test_swapped_fields_of_a_stored_execution_are_reported_as_lost_answers(tmp_path: Path, cache_home: Path) -> None:
    tree = tmp_path / "tree"
    for package in ("sequencer", "p2p", "native"):
        shutil.copytree(ROOT / package, tree / package, ignore=shutil.ignore_patterns("__pycache__", "target"))
    (tree / ".git").symlink_to(ROOT / ".git")
    module = tree / "sequencer/node/store/encoding.py"
    before, name, after = module.read_text().partition("class _StoredExecution(")
    after, count = re.subn(r"(    results: .*\n)(    outcomes: .*\n)", r"\2\1", after, count=1)
    assert count == 1
    module.write_text(before + name + after)

    sample = Sample(NEWEST, "devnet", tmp_path / "sample", cache_home, tree)
    sample.require_history()
    with sample.start_devnet() as network:
        losses = list_losses(sample, network, read_answers(sample))
    assert {"seq_getBlock", "eth_getTransactionReceipt", "eth_getLogs"} <= {loss.split()[1] for loss in losses}
