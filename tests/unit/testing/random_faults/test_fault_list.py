"""A file of faults is data, and each mistake in it is named with its line."""

import pytest

from sequencer.testing import Devnet, DevnetError
from sequencer.testing.random_faults.fault_list import MAX_FILE_BYTES, Call, Step, count_faults, read_lists
from sequencer.testing.random_faults.runner import FaultRunner

PLAIN = "3.0 pause('val1')\n7.5 heal()\n"


@pytest.fixture(autouse=True)
def list_nodes(monkeypatch):
    monkeypatch.setattr(Devnet, "nodes", ["val0", "val1"])


def choose(tmp_path, text):
    (tmp_path / "faults.txt").write_text(text)
    return FaultRunner(Devnet(), None).choose_steps(list, path=tmp_path / "faults.txt")


@pytest.mark.parametrize(
    "data",
    [
        PLAIN.encode("utf-8-sig"),
        PLAIN.encode("utf-16"),
        PLAIN.replace("\n", "\r\n").encode(),
        b'# A comment\n\n  3\tpause( "val1" )  # Another\n7.50 heal()',
    ],
)
def test_file_as_people_save_it_means_the_same(tmp_path, data):
    (tmp_path / "faults.txt").write_bytes(data)
    assert read_lists(tmp_path / "faults.txt") == [[Step(3, Call("pause", ("val1",))), Step(7.5, Call("heal"))]]


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("pause('val1')", "expected seconds"),
        ("8,5 pause('val1')", "expected seconds"),
        ("99999999 pause('val1')", "expected seconds"),
        ("8 pause(val1)", "quoted names"),
        ("8 pause('val1'); heal()", "one call"),
        ("8 devnet.pause('val1')", "one call"),
        ("8 pause(open('marker', 'w').name)", "one call"),
        ("8 pause(**{'node': 'val1'})", "one call"),
        (f"8 pause({'[' * 4_000}{']' * 4_000})", "one call"),
        ("1 pause('val1')", "sort the lines"),
        ("8 change_setting('val0', 'executor.command', 'touch marker')", "no fault of this run"),
        ("8 __init__()", "no fault of this run"),
        ("8 burst(20, 2)", "no fault of this run"),
        ("8 delay('val0')", r"do not fit delay\(node, milliseconds, to\)"),
        ("8 delay('val0', '200')", "do not fit"),
        ("8 partition(3)", "do not fit"),
        ("8 partition('val0', ['val1', 'val9'])", "'val9' is unknown"),
        ("8 delay('val0', 5, to='val9')", "'val9' is unknown"),
        ("8 misbehave('val0', 'mine:Class')", "behaviour is unknown"),
        ("8 heal(wait=False)", "do not fit"),
        ("8 end(9)", "no arguments"),
    ],
    ids=lambda value: value[:30],
)
def test_bad_line_is_named_and_runs_nothing(tmp_path, monkeypatch, line, problem):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(DevnetError, match=f"faults.txt, line 3: .*{problem}"):
        choose(tmp_path, PLAIN + line)
    assert not (tmp_path / "marker").exists()


def test_step_after_the_end_is_refused(tmp_path):
    with pytest.raises(DevnetError, match=r"line 2: this step follows end\(\)"):
        choose(tmp_path, "1 end()\n2 kill('val0')")


@pytest.mark.parametrize("text", ["", "# Cause of the failure: A\n", "---\n", "1 heal()\n2 end()"])
def test_file_without_faults_is_refused_except_in_a_run_of_the_shrinker(tmp_path, monkeypatch, text):
    with pytest.raises(DevnetError, match="has no faults"):
        choose(tmp_path, text)
    monkeypatch.setenv("SEQUENCER_FAULTS", str(tmp_path / "faults.txt"))
    with pytest.raises(DevnetError, match="has no faults"):
        choose(tmp_path, text)
    monkeypatch.setenv("SEQUENCER_SHRINKING", "1")
    assert count_faults(choose(tmp_path, text)) == 0


def test_missing_or_huge_file_is_refused(tmp_path):
    with pytest.raises(DevnetError, match="No such file"):
        read_lists(tmp_path / "none")
    with pytest.raises(DevnetError, match="exceeds the limit"):
        choose(tmp_path, "\n" * (MAX_FILE_BYTES + 1))


def test_variable_gives_each_call_its_own_list_and_replaces_the_argument(tmp_path, monkeypatch):
    (tmp_path / "two.txt").write_text("1 kill('val0')\n---\n1 kill('val1')\n")
    monkeypatch.setenv("SEQUENCER_FAULTS", str(tmp_path / "two.txt"))
    devnet = Devnet()
    lists = [FaultRunner(devnet, None).choose_steps(list, path=tmp_path / "none") for _ in range(3)]
    assert [[str(step.call) for step in steps] for steps in lists] == [["kill('val0')"], ["kill('val1')"], []]
