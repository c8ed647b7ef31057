"""Cases for INBOX items, deposits and forced items."""

from dataclasses import replace

from sequencer_spec.encoding import U64_MAX, decode, encode
from sequencer_spec.generators.certificates import Draft, list_certificate_rows
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, CAROL, DELTA, FEED, GAMMA
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put, system_leg
from sequencer_spec.generators.inbox import FREEZE, checkpoint, deposit
from sequencer_spec.generators.samples import get_key
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.inbox import InboxItem

INBOX = Suite(has_executors=True, has_l1=True)
FORCED_ONLY = (U64_MAX, U64_MAX)


@INBOX.case("empty blocks run no entry", "B4")
def _(scenario: Scenario) -> None:
    scenario.advance()


@INBOX.case("a range of one deposit credits its recipient", "B5.1")
def _(scenario: Scenario) -> None:
    with scenario.inbox_range():
        scenario.entry(deposit(ALPHA, ALICE, 5), "deposit of 5 to alice on alpha")


@INBOX.case("entries run at the position of their item", "B3.2 B4.8 B4.9 B5.1 B8.1")
def _(scenario: Scenario) -> None:
    spend = leg(ALPHA, op("transfer", "eth", BOB, 2))
    scenario.bundle(spend, expect="NO:alpha:INSUFFICIENT*")
    with scenario.inbox_range():
        scenario.entry(deposit(ALPHA, ALICE, 5), "deposit of 5 to alice on alpha")
        scenario.bundle(spend)
        scenario.entry(checkpoint(epoch=0, height=1), "checkpoint")
        scenario.entry(FREEZE, "freeze")
    scenario.bundle(spend)


@INBOX.case("a range has the current epoch and the valid entries that were signed", "B4.6 B4.7")
def _(scenario: Scenario) -> None:
    entry = deposit(ALPHA, ALICE, 5)
    scenario.add(scenario.certify_range([entry], epoch=1), "range of epoch 1", expect="STALE")
    altered = scenario.certify_range([entry]).replace(entry, deposit(ALPHA, ALICE, 6))
    scenario.add(altered, "altered entry", expect="BAD_SIGNATURE")
    unknown_kind = [b"\5"]
    surplus_byte = [entry + b"\0"]
    too_many_forced_items = [b"\2" + bytes(20)] * 17
    for entries in (unknown_kind, surplus_byte, too_many_forced_items):
        scenario.add(scenario.certify_range(entries), "invalid entries", expect="MALFORMED")


def _sign_range(scenario: Scenario, draft: Draft) -> bytes:
    """Return the next INBOX item, with one checkpoint and the signers and signatures of the draft."""
    body = decode(scenario.certify_range([checkpoint(epoch=0, height=1)], signers=["v0"]), InboxItem).body
    keys = tuple(get_key(f"v{signer}") for signer in draft.signers)
    signatures = draft.sign(
        scenario.genesis.hash, body.epoch, SignatureKind.INBOX_RANGE, body.first_index + 1, body.inbox_hash
    )
    return encode(InboxItem(replace(body, signers=keys), signatures))


def _add_certificate_cases() -> None:
    """Add one case per committee, which has the faults that every kind of certificate can have."""
    valid, invalid = list_certificate_rows("inbox_range", "B4.7", "B4.6", lambda draft: draft, has_bitmap=False)

    def add_case(powers: tuple[int, ...]) -> None:
        name = f"a range needs one valid signature for each signer of a quorum of the powers {powers}"

        @INBOX.case(name, "B4.6 B4.7", powers=powers)
        def _(scenario: Scenario) -> None:
            for text, _, draft in invalid:
                if draft.powers == powers:
                    reason = "BAD_SIGNATURE" if draft.signers else "MALFORMED"
                    scenario.add(_sign_range(scenario, draft), text, expect=reason)
            for _, _, draft in valid:
                if draft.powers == powers:
                    with scenario.inbox_range(signers=[f"v{signer}" for signer in draft.signers]):
                        scenario.entry(checkpoint(epoch=0, height=1), "checkpoint")
                    scenario.advance()

    for powers in dict.fromkeys(draft.powers for _, _, draft in invalid):
        add_case(powers)


_add_certificate_cases()


@INBOX.case("a block admits only the next range, and only one", "B4.7")
def _(scenario: Scenario) -> None:
    entry = deposit(ALPHA, ALICE, 5)
    first = scenario.certify_range([entry])
    scenario.add(scenario.certify_range([entry], first_index=1), "range after a gap", expect="STALE")
    with scenario.inbox_range():
        scenario.entry(entry, "deposit")
    scenario.add(scenario.certify_range([entry]), "next range", expect="STALE")
    scenario.advance(restart=True)

    scenario.add(first, "first range again", expect="STALE")
    unlinked = scenario.certify_range([entry], previous_hash=bytes(32))
    scenario.add(unlinked, "range of another chain of entries", expect="STALE")
    # The first deposit has made the supply 5.
    overflowing = scenario.certify_range([deposit(ALPHA, ALICE, U64_MAX - 4)])
    scenario.add(overflowing, "deposit that overflows the supply", expect="RESERVE")
    with scenario.inbox_range():
        scenario.entry(deposit(BETA, BOB, U64_MAX - 5), "largest deposit")


@INBOX.case("a deposit with a bad destination is withdrawn to its sender", "B5.3", epoch_ms=2_000)
def _(scenario: Scenario) -> None:
    with scenario.inbox_range():
        scenario.entry(deposit(ALPHA, ALICE, 0), "deposit of nothing", expect="BAD_DESTINATION")
        for rollup in (0, GAMMA, FEED, 99):
            scenario.entry(deposit(rollup, ALICE, 5), f"deposit to rollup {rollup}", expect="BAD_DESTINATION")
    scenario.advance()


@INBOX.case(
    "deposits and forced bundles wait in a full table and a full state",
    "B5.1 B8.2 B8.3",
    max_pending_items_per_rollup=1,
    epoch_ms=2_000,
    room=108,  # The first nonce key fills it.
)
def _(scenario: Scenario) -> None:
    holder = scenario.bundle(leg(ALPHA, op("read_balance", "eth", BOB)), leg(DELTA, op("read_balance", "eth", BOB)))
    scenario.bundle(put(DELTA), expect="PENDING_FULL")
    with scenario.inbox_range():
        scenario.entry(deposit(ALPHA, BOB, 5), "deposit to bob on alpha", at=3)
        scenario.entry(deposit(DELTA, BOB, 7), "deposit to bob on delta", at=3)
        scenario.bundle(leg(ALPHA, op("transfer", "eth", CAROL, 2), signer=BOB), payer=CAROL, at=3)
        forced = scenario.bundle(put(ALPHA), put(DELTA), payer=CAROL)
    scenario.advance(2, restart=True)
    scenario.yes(holder)
    scenario.yes(forced)


@INBOX.case("forced items pay no fee, but keep their other checks", "B8.1 B8.2 B8.3 B8.5", room=0)
def _(scenario: Scenario) -> None:
    with scenario.inbox_range():
        unfunded = scenario.bundle(put(ALPHA), payer=CAROL)
        scenario.repeat(unfunded, expect="SEQUENCE_USED")
        scenario.bundle(system_leg("pay", CAROL, 7))
        scenario.bundle(put(ALPHA, "kv/b"), fail(BETA), expect="NO:*")
        scenario.bundle(put(ALPHA), window=(0, 0), expect="EXPIRED")
        scenario.bundle(put(ALPHA), signers=[BOB], expect="BAD_SIGNATURE")
        scenario.bundle(leg(ALPHA, op("mint", "eth", ALICE, 1)), expect="UNBALANCED")
        scenario.add(b"", "no bytes", expect="UNKNOWN_KIND")
        scenario.add(b"\x93\x01", "truncated bundle", expect="MALFORMED")
        scenario.add(scenario.certify_range([deposit(ALPHA, ALICE, 5)]), "INBOX item", expect="UNKNOWN_KIND")


@INBOX.case("a bundle that is valid from the last height can only be forced", "B8.4")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(ALPHA), window=FORCED_ONLY, expect="NOT_YET_VALID")
    system_item = scenario.bundle(system_leg("pay", BOB, 1), nonce_key=1, window=FORCED_ONLY, expect="NOT_YET_VALID")
    with scenario.inbox_range():
        scenario.repeat(bundle)
        scenario.repeat(system_item)


@INBOX.case("the count of anchored epochs stops at 2^64 - 1", "B3.2")
def _(scenario: Scenario) -> None:
    with scenario.inbox_range():
        scenario.entry(checkpoint(epoch=U64_MAX, height=1), "checkpoint of the last epoch")
