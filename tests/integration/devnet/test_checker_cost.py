"""The checker's work in each second does not grow with the run or with the state."""

import json

from sequencer.execution.engine.history import VersionHistory
from sequencer.testing import Checker, Devnet
from sequencer.testing.checker import state_checks
from sequencer.testing.devnet.comparison import read_state
from tests.support.waiting import wait_virtual_time


def test_samples_become_rarer_as_the_bundles_grow(monkeypatch):
    monkeypatch.setattr(state_checks, "SAMPLED_BUNDLES_PER_SECOND", 20)
    with Devnet(1, "alpha", time="virtual", seed=1) as devnet, Checker(devnet, rate=10) as checker:
        checker.wait(lambda: len(checker.workload.submissions) >= 100)
        before = checker.samples
        wait_virtual_time(5)
        assert checker.samples - before <= 2


def test_node_scans_its_state_once_for_all_pages(tmp_path, monkeypatch):
    scans = []
    list_entries = VersionHistory.list_entries

    def count_scan(*arguments):
        scans.append(arguments)
        return list_entries(*arguments)

    monkeypatch.setattr(VersionHistory, "list_entries", count_scan)
    monkeypatch.setattr("sequencer.node.rpc.methods.state.MAX_ENTRIES_PER_QUERY", 7)
    entries = {f"kv/{number}": number for number in range(1, 50)}
    (tmp_path / "state.json").write_text(json.dumps(entries))
    options = ["--genesis-state", f"alpha={tmp_path / 'state.json'}"]
    with Devnet(1, "alpha", options=options, time="virtual", seed=1) as devnet:
        state = read_state(devnet.get_url("val0"), "alpha", devnet.get_height("val0"))
    assert ({key: int(state[key]) for key in entries}, len(scans)) == (entries, 1)
