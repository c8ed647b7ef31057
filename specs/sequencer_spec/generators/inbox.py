"""Vectors for the hash chain and the ranges of the L1 inbox (B3, B4)."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from sequencer_spec.encoding import encode
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.samples import fill, get_key, get_seed
from sequencer_spec.signatures import sign
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.inbox import InboxBody, InboxItem, cut_ranges
from sequencer_spec.types.l1 import L1Config
from sequencer_spec.types.primitives import Digest

SENDER = b"\x51" * 20
FREEZE = b"\4"


def deposit(rollup: int, recipient: bytes, gwei: int) -> bytes:
    """Return the entry of a deposit."""
    return b"\1" + SENDER + rollup.to_bytes(4) + recipient.rjust(32, b"\0") + gwei.to_bytes(8)


def force(item: bytes) -> bytes:
    """Return the entry of a forced item."""
    return b"\2" + SENDER + item


def checkpoint(epoch: int, height: int) -> bytes:
    """Return the entry of an accepted checkpoint."""
    return b"\3" + epoch.to_bytes(8) + height.to_bytes(8)


def add_l1(genesis: Genesis) -> Genesis:
    """Return the genesis with a contract, and with L1 addresses for its validators."""
    validators = [
        replace(validator, l1_address=bytes([number]) * 20) for number, validator in enumerate(genesis.validators, 1)
    ]
    return replace(genesis, validators=tuple(validators), l1=L1Config(1, b"\xc0" * 20))


def certify(genesis_hash: Digest, body: InboxBody, names: Sequence[str]) -> bytes:
    """Return the INBOX item that the named keys have signed."""
    body = replace(body, signers=tuple(map(get_key, names)))
    return encode(
        InboxItem(body, tuple(sign(get_seed(name), body.compute_signing_bytes(genesis_hash)) for name in names))
    )


def _run(given: Json) -> Json:
    entries = [
        from_hex(entry["bytes"]).ljust(entry["length"], b"\0")
        for entry in given["entries"]
        for _ in range(entry["count"])
    ]
    index = int(given["first_index"])
    inbox_hash = from_hex(given["previous_hash"])
    ranges = []
    for inbox_range in cut_ranges(entries):
        body = InboxBody(int(given["epoch"]), index, inbox_hash, tuple(inbox_range), ())
        index += len(inbox_range)
        inbox_hash = body.inbox_hash
        message = to_hex(body.compute_signing_bytes(from_hex(given["genesis_hash"])))
        ranges.append({"count": len(inbox_range), "inbox_hash": to_hex(inbox_hash), "signing_bytes": message})
    return {"ranges": ranges}


def _list_cases() -> Iterator[Case]:
    def copies(entry: bytes, *, count: int = 1, length: int = 0) -> Json:
        return {"bytes": to_hex(entry), "length": length or len(entry), "count": count}

    def case(name: str, *, entries: list[Json]) -> Case:
        start = {"genesis_hash": to_hex(fill(1)), "epoch": "2", "first_index": "7", "previous_hash": to_hex(fill(3))}
        return Case(name, "B3.1 B4.2 B4.3", start | {"entries": entries})

    paid = deposit(rollup=1, recipient=fill(2), gwei=5)
    forced = force(b"x")
    each_kind = (paid, forced, checkpoint(epoch=0, height=9), FREEZE)
    yield case("A block without entries has no range", entries=[])
    yield case("One deposit is one range", entries=[copies(paid)])
    yield case("One entry of each kind", entries=[copies(entry) for entry in each_kind])
    yield case("A range has at most 64 entries", entries=[copies(paid, count=129)])
    yield case(
        "A range has at most 16 forced items", entries=[copies(forced, count=16), copies(paid, count=2), copies(forced)]
    )
    # The largest entry has 21 bytes before an item of 4,096. Eleven of them leave 3,865 bytes of a range.
    largest = copies(forced, count=11, length=4_117)
    yield case("A range may have 49,152 bytes", entries=[largest, copies(forced, length=3_865), copies(paid)])
    yield case("A range may not have 49,153 bytes", entries=[largest, copies(forced, length=3_866), copies(paid)])


HANDLERS = [
    Handler(
        "inbox_ranges",
        """Cut the inbox entries of one L1 block into ranges (B3, B4).
        Input: {genesis_hash, epoch (decimal), first_index (decimal), previous_hash, entries}. Each element of entries
        stands for `count` copies of `bytes`, padded with zeros on the right to `length`.
        Output: {ranges: [{count, inbox_hash (after the range), signing_bytes}]}.""",
        _run,
        _list_cases,
    )
]
