"""Cases for INBOX items, deposits and forced items."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from sequencer_spec.encoding import U64_MAX, decode, encode
from sequencer_spec.generators.certificates import list_certificate_rows
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, CAROL, DELTA, FEED, GAMMA
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put
from sequencer_spec.generators.inbox import FREEZE, checkpoint, deposit
from sequencer_spec.generators.samples import get_key
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.inbox import InboxItem

INBOX = Suite(has_executors=True, has_l1=True)
FORCED_ONLY = (U64_MAX, U64_MAX)


@INBOX.case("entries run at the position of their item", "B3.2 B4.9 B4.10 B5.1 B8.1")
def _(s: Scenario) -> None:
    spend = leg(ALPHA, op("transfer", "eth", BOB, 2))
    s.bundle(spend, expect="NO:alpha:INSUFFICIENT*")
    with s.inbox_range():
        s.entry(deposit(ALPHA, ALICE, 5), "deposit of 5 to alice on alpha")
        s.bundle(spend)
        s.entry(checkpoint(0, 1), "checkpoint")
        s.entry(FREEZE, "freeze")
    s.bundle(spend)


@INBOX.case("a range has the current epoch and the valid entries that were signed", "B4.7 B4.8")
def _(s: Scenario) -> None:
    entries = [deposit(ALPHA, ALICE, 5)]
    s.add(s.certify_range(entries, epoch=1), "range of epoch 1", "STALE")
    s.add(s.certify_range(entries).replace(entries[0], deposit(ALPHA, ALICE, 6)), "altered entry", "BAD_SIGNATURE")
    for invalid in ([b"\5"], [entries[0] + b"\0"], [b"\2" + bytes(20)] * 17):
        s.add(s.certify_range(invalid), "invalid entries", "MALFORMED")


def _add_certificate_cases() -> None:
    """Add one case per committee, which has the faults that every kind of certificate can have."""
    valid, invalid = list_certificate_rows("inbox_range", "B4.8", "B4.7", lambda draft: draft, has_bitmap=False)

    def build(powers: tuple[int, ...], s: Scenario) -> None:
        for row in (row for row in (*invalid, *valid) if row[2].powers == powers):
            text, _, draft = row
            body = decode(s.certify_range([checkpoint(0, 1)], ["v0"]), InboxItem).body
            subject = (body.epoch, SignatureKind.INBOX_RANGE, body.first_index + 1, body.inbox_hash)
            keys = tuple(get_key(f"v{signer}") for signer in draft.signers)
            item = encode(InboxItem(replace(body, signers=keys), draft.sign(s.genesis.hash, *subject)))
            if row in valid:
                with s.inbox_range(signers=[f"v{signer}" for signer in draft.signers]):
                    s.entry(checkpoint(0, 1), "checkpoint")
                s.advance()
            else:
                s.add(item, text, "BAD_SIGNATURE" if keys else "MALFORMED")

    for powers in dict.fromkeys(draft.powers for _, _, draft in invalid):
        name = f"a range needs one valid signature for each signer of a quorum of the powers {powers}"
        INBOX.case(name, "B4.7 B4.8", powers=powers)(partial(build, powers))


_add_certificate_cases()


@INBOX.case("a block admits only the next range, and only one", "B4.8")
def _(s: Scenario) -> None:
    entries = [deposit(ALPHA, ALICE, 5)]
    first = s.certify_range(entries)
    s.add(s.certify_range(entries, first_index=1), "range after a gap", "STALE")
    with s.inbox_range():
        s.entry(entries[0], "deposit")
    s.add(s.certify_range(entries), "next range", "STALE")
    s.advance(restart=True)
    s.add(first, "first range again", "STALE")
    s.add(s.certify_range(entries, previous_hash=bytes(32)), "range of another chain of entries", "STALE")
    s.add(s.certify_range([deposit(ALPHA, ALICE, U64_MAX - 4)]), "deposit that overflows the supply", "RESERVE")
    with s.inbox_range():
        s.entry(deposit(BETA, BOB, U64_MAX - 5), "largest deposit")


@INBOX.case("a deposit with a bad destination is withdrawn to its sender", "B5.3", epoch_ms=2_000)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(deposit(ALPHA, ALICE, 0), "deposit of nothing", "BAD_DESTINATION")
        for rollup in (0, GAMMA, FEED, 99):
            s.entry(deposit(rollup, ALICE, 5), f"deposit to rollup {rollup}", "BAD_DESTINATION")
    s.advance()


@INBOX.case(
    "deposits and forced bundles wait in a full table and a full state",
    "B5.1 B8.2 B8.3",
    max_pending_items_per_rollup=1,
    epoch_ms=2_000,
    room=108,
)
def _(s: Scenario) -> None:
    holder = s.bundle(leg(ALPHA, op("read_balance", "eth", BOB)), leg(DELTA, op("read_balance", "eth", BOB)))
    s.bundle(put(DELTA), expect="PENDING_FULL")
    with s.inbox_range():
        s.entry(deposit(ALPHA, BOB, 5), "deposit to bob on alpha", at=3)
        s.entry(deposit(DELTA, BOB, 7), "deposit to bob on delta", at=3)
        s.bundle(leg(ALPHA, op("transfer", "eth", CAROL, 2), signer=BOB), payer=CAROL, at=3)
        forced = s.bundle(put(ALPHA), put(DELTA), payer=CAROL)
    s.advance(2, restart=True)
    s.yes(holder)
    s.yes(forced)


@INBOX.case("forced items pay no fee, but keep their other checks", "B8.1 B8.2 B8.3 B8.5", room=0)
def _(s: Scenario) -> None:
    with s.inbox_range():
        paid = s.bundle(put(ALPHA), payer=CAROL)
        s.repeat(paid, "SEQUENCE_USED")
        s.bundle(leg(0, op("pay", CAROL, 7)))
        s.bundle(put(ALPHA, "kv/b"), fail(BETA), expect="NO:*")
        s.bundle(put(ALPHA), window=(0, 0), expect="EXPIRED")
        s.bundle(put(ALPHA), signers=[BOB], expect="BAD_SIGNATURE")
        s.bundle(leg(ALPHA, op("mint", "eth", ALICE, 1)), expect="UNBALANCED")
        s.add(b"", "no bytes", "UNKNOWN_KIND")
        s.add(b"\x93\x01", "truncated bundle", "MALFORMED")
        s.add(s.certify_range([deposit(ALPHA, ALICE, 5)]), "INBOX item", "UNKNOWN_KIND")


@INBOX.case("a bundle that is valid from the last height can only be forced", "B8.4")
def _(s: Scenario) -> None:
    refused = [s.bundle(put(ALPHA), window=FORCED_ONLY, expect="NOT_YET_VALID")]
    refused.append(s.bundle(leg(0, op("pay", BOB, 1)), nonce_key=1, window=FORCED_ONLY, expect="NOT_YET_VALID"))
    with s.inbox_range():
        for bundle in refused:
            s.repeat(bundle)


@INBOX.case("the count of anchored epochs stops at 2^64 - 1", "B3.2")
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(checkpoint(U64_MAX, 1), "checkpoint of the last epoch")
