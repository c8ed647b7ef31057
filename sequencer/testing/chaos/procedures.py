"""Perform the procedures of docs/operations.md and docs/guides/staking.md on a devnet in virtual time.

Each procedure checks the outcome that is peculiar to it. The audits after its episode then require that the node is
healthy and connected, signs again, and gives the same answers as the others.
"""

import os
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from sequencer.api.health import Problem
from sequencer.node.home.address_file import ADDRESS_BOOK_FILE
from sequencer.node.home.config import ANY_LOOPBACK_PORT
from sequencer.node.home.home import KEY_DIRECTORY, VALIDATOR_HOSTS
from sequencer.node.home.key_sets import KEY_SET_FILES, list_key_sets, read_key_set
from sequencer.node.store.archive import ARCHIVE_FILE
from sequencer.node.store.block_store import INDEX_FILE
from sequencer.node.store.disk import Disk
from sequencer.node.store.node_store import SNAPSHOT_DIRECTORY
from sequencer.node.store.states import STATE_DIRECTORY
from sequencer.protocol.codec import decode
from sequencer.protocol.committee import Validators
from sequencer.protocol.host.recovery import RecordKind
from sequencer.testing.checker.checker import Checker
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.ports import find_free_addresses
from sequencer.testing.rpc import call

BACKUP_AGE_SECONDS = 11.0
"""How long a validator runs after its backup, so that the chain has signatures that the backup lacks (D3)."""


class Operator:
    """Performs procedures on a healed devnet with at least four validators, and records violations in the checker."""

    def __init__(self, devnet: Devnet, checker: Checker) -> None:
        self.moved: set[str] = set()
        """The validators that have changed their address. Their followers may still try the old one first."""
        self._devnet = devnet
        self._checker = checker

    def stop_and_start(self, node: str) -> None:
        """Restart a node under load as a service manager does. It must stop in time and without an error."""
        self._devnet.control("fault_restart", node=node, is_graceful=True)

    def discard_states(self, node: str) -> None:
        """Delete a validator's snapshots and its database, so that it must replay its blocks or use state sync."""
        with self._stop(node) as home:
            for name in (SNAPSHOT_DIRECTORY, STATE_DIRECTORY):
                shutil.rmtree(home / name)

    def damage_files(self, node: str) -> None:
        """Corrupt the files that a node must repair by itself: its index, its newest snapshot and its address book."""
        with self._stop(node) as home:
            for path in home.glob(f"{INDEX_FILE}-*"):  # SQLite's log could stand in for the damaged pages.
                path.unlink()
            newest = sorted((home / SNAPSHOT_DIRECTORY).glob("*.snapshot"))[-1:]
            for path in (*home.glob(INDEX_FILE), *home.glob(ADDRESS_BOOK_FILE), *newest):
                contents = path.read_bytes()
                middle = len(contents) // 2
                Disk().replace(path, contents[:middle], bytes(len(contents) - middle))

    def rebuild_archive(self, node: str) -> None:
        """Delete the history of an archive node, which must then replay the whole chain."""
        with self._stop(node) as home:
            for path in home.glob(f"{ARCHIVE_FILE}*"):
                path.unlink()
        if first_height := self._devnet.call(node, "seq_status")["archive_first_height"]:
            self._checker.fail("durability", f"the rebuilt archive of {node} begins only at height {first_height}")

    def move(self, node: str) -> None:
        """Give a validator a new address, of which no other operator is told."""
        (address,) = find_free_addresses(1, len(VALIDATOR_HOSTS))
        with self._stop(node):
            for setting in ("p2p.listen", "p2p.advertise"):
                self._devnet.change_setting(node, setting, str(address))
        self.moved.add(node)

    def withhold_keys(self, candidates: Sequence[str]) -> None:
        """Rotate the keys of one of these validators, but keep the new ones unreadable until its committee needs them.

        The node must report that, and must sign without a restart once its operator has repaired the files.
        """
        if (node := self._choose_member(candidates)) is None:
            return
        self._devnet.pause(node)
        self._devnet.rotate_keys(node)
        directory = list_key_sets(self._devnet.get_home(node) / KEY_DIRECTORY)[-1]
        public_key = read_key_set(directory, None).public_key
        path = directory / max(KEY_SET_FILES)  # One empty file makes the whole set unreadable.
        contents = path.read_bytes()
        Disk().replace(path, b"")
        self._devnet.resume(node)

        def is_needed() -> bool:
            return self._read_committee(node).get(node) == public_key

        self._require(lambda: is_needed() or self._is_jailed(node), f"no committee listed the new key of {node}")
        was_needed = is_needed()
        if was_needed:
            self._require(
                lambda: Problem.MISSING_KEY in self._read_status(node)["problems"], f"{node} reported no missing key"
            )
        epoch = self._devnet.call(node, "seq_status")["epoch"]
        Disk().replace(path, contents)
        if was_needed:
            self._require(lambda: self._has_voted(node, epoch), f"{node} did not vote with its repaired key")

    def restore_backup(self, candidates: Sequence[str]) -> None:
        """Start one of these validators from an old copy of its home, and then return to the newest copy.

        The old copy must become an observer, and stay one in the next epoch and after a restart (D3).
        """
        if (node := self._choose_member(candidates)) is None:
            return
        home = self._devnet.get_home(node)
        backup = home.with_name(f"{node}.backup")
        newest = home.with_name(f"{node}.newest")
        with self._stop(node):
            _copy_durably(home, backup)
        time.sleep(BACKUP_AGE_SECONDS)
        with self._stop(node):
            self._checker.votes.read_vote_log(node, home)
            home.rename(newest)
            backup.rename(home)
            # No client finds it on another port, so it acknowledges nothing that the newest copy would lack.
            self._devnet.change_setting(node, "rpc.listen", str(ANY_LOOPBACK_PORT))
        epoch = self._check_observer(node, "after it had caught up")["epoch"]
        self._require(lambda: self._read_status(node)["epoch"] > epoch, f"the backup of {node} reached no new epoch")
        self._check_observer(node, "in the next epoch")
        self._devnet.restart(node)
        self._check_observer(node, "after a restart")
        self._checker.check_votes()
        if not self._checker.violations:
            with self._stop(node):
                shutil.rmtree(home)
                newest.rename(home)

    def _check_observer(self, node: str, occasion: str) -> dict[str, Any]:
        """Wait until a restored node has caught up, check that it does not sign, and return its status."""
        height = self._checker.chain.height
        self._require(lambda: self._read_status(node)["height"] > height, f"the backup of {node} did not catch up")
        status = self._read_status(node)
        if status["role"] == "validator" and not self._checker.violations:
            self._checker.fail("agreement", f"{node} was restored from an old backup, but signs {occasion}")
        return status

    @contextmanager
    def _stop(self, node: str) -> Iterator[Path]:
        """Kill a node that owes the checker nothing, yield its home, and start it again once the changes are synced."""
        with self._checker.pause_load():
            self._devnet.kill(node)
        home = self._devnet.get_home(node)
        yield home
        Disk().sync_directory(home)
        self._devnet.restart(node)

    def _choose_member(self, candidates: Sequence[str]) -> str | None:
        """Return the first candidate that serves with its newest key in this epoch and the next, unless none will."""

        def list_members() -> list[str]:
            found = self._devnet.call(candidates[0], "seq_getNextCommittee")
            following = decode(bytes.fromhex(found["validators"][2:]), Validators, "validators")
            staying = self._read_committee(candidates[0]).items() & {
                (member.name, member.public_key) for member in following
            }
            return [node for node in candidates if (node, self._read_newest_key(node)) in staying]

        self._require(lambda: bool(list_members()), "no validator had its newest key in two committees")
        return None if self._checker.violations else list_members()[0]

    def _read_newest_key(self, node: str) -> bytes:
        return read_key_set(list_key_sets(self._devnet.get_home(node) / KEY_DIRECTORY)[-1], None).public_key

    def _read_committee(self, node: str) -> dict[str, bytes]:
        """Return the consensus key of each validator in a node's current epoch, by name."""
        validators = self._devnet.call(node, "seq_validators")["validators"]
        return {validator["name"]: bytes.fromhex(validator["public_key"][2:]) for validator in validators}

    def _read_status(self, node: str) -> dict[str, Any]:
        """Return the status of a node, wherever it serves RPC at present."""
        (url,) = (entry["rpc"] for entry in self._devnet.control("fault_list")["nodes"] if entry["name"] == node)
        return dict(call(url, "seq_status"))

    def _is_jailed(self, node: str) -> bool:
        stakes = self._devnet.call(node, "seq_getStakes")["stakes"]
        return any(stake["name"] == node and stake["is_jailed"] for stake in stakes)

    def _has_voted(self, node: str, epoch: int) -> bool:
        """Return whether a validator has voted for a block in this epoch or a later one."""
        self._checker.votes.read_vote_log(node, self._devnet.get_home(node))
        votes = (record for record in self._checker.votes.logged if record.kind is RecordKind.NOTARIZE)
        return any(vote.validator == node and vote.epoch >= epoch for vote in votes)

    def _require(self, condition: Callable[[], bool], problem: str) -> None:
        if not self._checker.wait(condition) and not self._checker.violations:
            self._checker.fail("progress", f"{problem} within {self._checker.recovery_seconds:g} s")


def _copy_durably(source: Path, target: Path) -> None:
    shutil.copytree(source, target)
    for path in (*target.rglob("*"), target):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
