"""Collect the messages that validators signed, and search them for equivocation (I9).

There are two sources. A validator's vote log records each message before it is sent. The `wire.jsonl` of a node with
the setting `is_wire_recorded` records the signatures that it received. Crash scenarios compare the two to show that a
restart never makes a validator lose a vote or sign a conflicting one. The audit follows vote logs across upgrades, but
reads wire logs of one genesis only.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from sequencer.api.genesis_file import read_genesis
from sequencer.node.home.upgrades import CONTINUATION_FILE, UPGRADES_DIRECTORY, VOTES_FILE
from sequencer.node.store.disk import Disk, Durability
from sequencer.node.store.epoch_changes import EpochChangeStore
from sequencer.node.store.node_store import EPOCH_DIRECTORY
from sequencer.node.store.vote_log import read_records
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.light import LightClient
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes


class SignedRecord(NamedTuple):
    """A proposal, vote, batch or commitment of one validator."""

    validator: str
    kind: RecordKind
    number: int
    """The view, lane position or height, depending on `kind`."""
    digest: bytes
    epoch: int = 0


def find_equivocations(records: Iterable[SignedRecord]) -> list[tuple[str, RecordKind, int]]:
    """Return the validator, kind and number of each conflict.

    A conflict is two digests for the same kind and number, or a finalize and a nullify vote in the same view, within
    one epoch.
    """
    digests: dict[tuple[str, RecordKind, int, int], set[bytes]] = {}
    for validator, kind, number, digest, epoch in records:
        digests.setdefault((validator, kind, number, epoch), set()).add(digest)
    return sorted(
        (validator, kind, number)
        for (validator, kind, number, epoch), signed in digests.items()
        if len(signed) > 1
        or (kind is RecordKind.FINALIZE and (validator, RecordKind.NULLIFY, number, epoch) in digests)
    )


def _read_signed_records(validator: str, path: Path) -> set[SignedRecord]:
    _, records = read_records(path)
    return {SignedRecord(validator, record.kind, record.number, record.digest, record.epoch) for record in records}


class VoteAudit:
    """Accumulates records across restarts. Read the vote logs regularly, because nodes delete old files."""

    def __init__(self, genesis: Genesis) -> None:
        self._light = LightClient(genesis, verify_ed25519, is_expiring=False)
        self.logged: set[SignedRecord] = set()
        self.received: dict[SignedRecord, bytes] = {}
        """The records that peers received, with their unverified signatures."""

    def read_vote_log(self, validator: str, home: Path) -> None:
        try:
            self._read_files(validator, home)
        except StoreError:  # The running node replaced a file during the read.
            self._read_files(validator, home)

    def read_wire_log(self, home: Path) -> None:
        changes = EpochChangeStore(home / EPOCH_DIRECTORY, Disk(Durability.OS))
        while (change := changes.get(self._light.next_epoch)) is not None:
            self._light.apply(change, 0)
        for path in sorted(home.glob("wire.jsonl*")):
            lines = path.read_text().split("\n")[:-1]  # The last may be incomplete.
            for entry in map(json.loads, lines):
                if self._light.is_behind(epoch := entry["epoch"]):
                    continue  # The message arrived before the node knew its epoch's committee.
                validator = self._light.get_committee(epoch).validators[entry["signer"]].name
                kind = RecordKind[entry["kind"]]
                digest = bytes.fromhex(entry["digest"])
                self.received[SignedRecord(validator, kind, entry["number"], digest, epoch)] = bytes.fromhex(
                    entry["signature"]
                )

    def find_equivocations(self) -> list[tuple[str, RecordKind, int]]:
        """Return the conflicts within and between the logged and the received records."""
        return find_equivocations({*self.logged, *self.received})

    def find_invalid_signatures(self) -> list[SignedRecord]:
        """Return the received records that their validator did not sign."""
        return [record for record, signature in self.received.items() if not self._verify(record, signature)]

    def _read_files(self, validator: str, home: Path) -> None:
        for path in home.glob(f"{UPGRADES_DIRECTORY}/*/{VOTES_FILE}"):
            if path.stat().st_size == 0:
                continue  # The node had no usable log before this upgrade.
            records = _read_signed_records(validator, path)
            first_epoch = read_genesis(path.with_name(CONTINUATION_FILE)).first_epoch
            self.logged |= records
            # A validator that got the plan late has voted in the next epoch, which the new genesis starts again (U1).
            self.logged -= {record for record in records if record.epoch >= first_epoch}
        for path in sorted((home / "votes").glob("*.log")):
            self.logged |= _read_signed_records(validator, path)

    def _verify(self, record: SignedRecord, signature: bytes) -> bool:
        genesis = self._light.genesis
        epoch = record.epoch
        committee = self._light.get_committee(record.epoch)
        if record.kind is RecordKind.OWN_BATCH:
            kind = SignatureKind.BATCH_HEADER
        else:
            kind = SignatureKind(record.kind)
        message = compute_signing_bytes(genesis.hash, epoch, kind, record.number, record.digest)
        return verify_ed25519(
            committee.validators[committee.get_index(record.validator)].public_key, message, signature
        )
