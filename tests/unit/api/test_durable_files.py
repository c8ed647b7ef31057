"""The commands find the user's directories by the XDG rules, and sync each change of a name."""

import os
from pathlib import Path

import pytest

from sequencer.api import durable_files, keyring
from sequencer.protocol.directories import get_cache_directory, get_runtime_directory, get_state_root
from sequencer.sdk.private_rollups.keys import create_secret
from sequencer.sdk.sending.journal import PaymentJournal, Signed


@pytest.mark.parametrize("value", ["", "~/.state", "state"])
@pytest.mark.parametrize(
    ("variable", "find"),
    [
        ("XDG_STATE_HOME", get_state_root),
        ("XDG_CACHE_HOME", get_cache_directory),
        ("XDG_RUNTIME_DIR", get_runtime_directory),
    ],
)
def test_only_an_absolute_path_moves_a_directory(variable, find, value, monkeypatch, tmp_path):
    monkeypatch.delenv(variable, raising=False)
    default = find()
    monkeypatch.setenv(variable, value)
    assert find() == default
    monkeypatch.setenv(variable, str(tmp_path))
    assert find().parent == tmp_path


@pytest.fixture
def list_durable(monkeypatch, tmp_path):
    """Returns the files below `tmp_path` that a power cut would leave."""
    entries = {}
    sync_data = durable_files.sync_data

    def record(descriptor, **options):
        sync_data(descriptor, **options)
        status = os.fstat(descriptor)
        for directory, _, _ in tmp_path.walk():
            if os.path.samestat(directory.stat(), status):
                entries[directory] = list(directory.iterdir())

    def list_files(directory: Path = tmp_path):
        return {
            name for path in entries.get(directory, ()) for name in (list_files(path) if path.is_dir() else [path.name])
        }

    monkeypatch.setattr(durable_files, "sync_data", record)
    return list_files


def test_new_key_survives_a_power_cut(list_durable, monkeypatch, tmp_path):
    monkeypatch.setenv(keyring.KEYRING_VARIABLE, str(tmp_path / "new/keys"))
    keyring.add_key("savings", bytes(32), None)
    assert list_durable() == {"savings.pem", "savings.address"}


def test_new_secret_survives_a_power_cut(list_durable, tmp_path):
    create_secret(tmp_path / "new/secrets")
    assert "0.secret" in list_durable()


def test_power_cut_neither_loses_an_open_journal_nor_restores_a_cleared_one(list_durable, tmp_path):
    with PaymentJournal.open(tmp_path / "new/payments/payment.json") as journal:
        journal.add("send", Signed(b"id", b"data"))
        assert "payment.json" in list_durable()
        journal.clear()
        assert "payment.json" not in list_durable()
