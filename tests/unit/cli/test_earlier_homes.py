"""The loop in which an earlier release runs a node until its upgrade."""

import subprocess

import pytest
from typer import Exit

from sequencer.cli.commands import earlier_homes


def install_release(monkeypatch, command, versions):
    """Let the home show these versions in turn, and return the list of the processes that the loop starts."""
    started = []

    class Release:
        def __init__(self, version, home):
            pass

        def start(self, arguments, variables, **options):
            started.append(subprocess.Popen(command, **options))
            return started[-1]

    monkeypatch.setattr(earlier_homes, "EarlierRelease", Release)
    monkeypatch.setattr(earlier_homes, "_describe_wait", lambda *_: "")
    monkeypatch.setattr(
        earlier_homes, "find_earlier_version", lambda home: versions.pop(0) if versions[1:] else versions[0]
    )
    return started


def test_node_that_discards_its_first_export_as_it_is_stopped_gets_another_run(monkeypatch, tmp_path):
    started = install_release(monkeypatch, ["cat"], [23, None, 23, 23, None])
    earlier_homes.run_until_upgrade(tmp_path, [], is_stdin_watched=False)
    assert len(started) == 2


def test_node_that_fails_before_the_halt_passes_on_its_exit_code(monkeypatch, tmp_path):
    install_release(monkeypatch, ["sh", "-c", "exit 2"], [23])
    with pytest.raises(Exit) as raised:
        earlier_homes.run_until_upgrade(tmp_path, [], is_stdin_watched=False)
    assert raised.value.exit_code == 2
