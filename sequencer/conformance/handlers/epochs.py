"""The handlers for the epoch changes and base headers of specs/epochs.md."""

from __future__ import annotations

from sequencer.api.encoding import to_hex
from sequencer.codec import decode, encode
from sequencer.conformance.vectors import Json, from_hex
from sequencer.crypto.signatures import verify_ed25519
from sequencer.errors import DecodeError, PeerError
from sequencer.light.follower import CommitteeFollower
from sequencer.types.block import BlockHeader
from sequencer.types.epoch_change import EpochChange
from sequencer.types.genesis import Genesis


def _follow(given: Json) -> Json:
    follower = CommitteeFollower(Genesis.from_bytes(from_hex(given["genesis"])), verify_ed25519)
    try:
        for change in given["changes"]:
            follower.apply(decode(from_hex(change), EpochChange, "changes"))
    except (DecodeError, PeerError):
        return {"valid": False}
    committee = follower.committee
    return {
        "valid": True,
        "epoch": committee.epoch,
        "validators_hash": to_hex(committee.digest),
        "seed": to_hex(committee.seed),
    }


def _make_base(given: Json) -> Json:
    base = decode(from_hex(given["closing"]), BlockHeader, "closing").get_base(given["lanes"])
    return {"header": to_hex(encode(base)), "digest": to_hex(base.digest)}


HANDLERS = {"epoch_change": _follow, "base_header": _make_base}
