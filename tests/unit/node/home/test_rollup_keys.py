"""The keys and the rollup in the home of a rollup node, including a home of release 0.5."""

from __future__ import annotations

import hashlib
from pathlib import Path
from unittest.mock import Mock

import pytest

from sequencer.api.keys import write_key
from sequencer.node.home.home import KEY_DIRECTORY, Home, change_setting, read_home
from sequencer.node.home.rollup_keys import RollupKeys, add_executor_key, read_rollup_keys
from sequencer.protocol.chain.directory import Listing, RollupRequest
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.testing.devnet.directory import RunOptions, create
from sequencer.testing.devnet.network import DevnetConfig

SEED = b"s" * 32


@pytest.fixture
def home(tmp_path: Path) -> Home:
    options = RunOptions(port=0)
    _, executor = create(tmp_path / "net", DevnetConfig(1, "gamma:executors=1", seed=1), options)
    return executor


def test_home_of_release_0_5_keeps_its_accounts_when_its_first_key_is_replaced_and_deleted(tmp_path: Path) -> None:
    write_key(tmp_path / "executor.pem", SEED)
    before = read_rollup_keys(tmp_path, None)
    assert before == RollupKeys(hashlib.sha256(b"sequencer gateway\0" + SEED).digest(), SEED, (SEED,))
    assert before.list_exposed_accounts(Mock(is_ethereum=True, is_optimistic=True)) == ["gateway.pem", "watcher.pem"]

    added = add_executor_key(tmp_path, before, None)
    (tmp_path / "executor.pem").unlink()
    after = read_rollup_keys(tmp_path, None)
    assert (after.gateway, after.watcher) == (before.gateway, before.watcher)
    assert [Ed25519Signer(seed).public_key for seed in after.executor_keys] == [added.public_key]


def test_seat_file_of_release_0_5_still_describes_a_registered_rollup(home: Home) -> None:
    listing = Listing(RollupRequest("ledger", "transfer", (SEED,)), chain_id=0)
    (home.path / "seat.bin").write_bytes(encode((2, 0, listing)))
    change_setting(home.path, "executor.rollup", "ledger")
    assert read_home(home.path).rollup == listing.to_entry(2).rollup


def test_passphrase_of_an_account_does_not_encrypt_the_new_keys_of_an_unencrypted_home(home: Home) -> None:
    unlocked = read_home(home.path, b"secret")
    assert unlocked.choose_passphrase_for_new_keys() is None
    write_key(home.path / KEY_DIRECTORY / "p2p-open.pem", home.keys.open, b"secret")
    assert unlocked.choose_passphrase_for_new_keys() == b"secret"


def test_gateway_of_a_new_genesis_does_not_follow_from_the_executor_key(home: Home) -> None:
    assert home.keys.rollup is not None
    assert home.keys.rollup.list_exposed_accounts(Mock(is_ethereum=True, is_optimistic=False)) == []
