"""The execution of INBOX items, deposits and forced items (B3-B5, B8)."""

from dataclasses import replace
from typing import Any

import pytest

from sequencer.execution.engine.commitments import matches_commitment
from sequencer.execution.engine.startup import start_engine
from sequencer.execution.proofs import build_receipt
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.state import read_account, read_head
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions import inbox
from sequencer.protocol.items.extensions.inbox import (
    AcceptedCheckpoint,
    Deposit,
    Entry,
    ForcedItem,
    Freeze,
    InboxRange,
    compute_entry_id,
)
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.light import verify_receipt
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE, MAX_ITEM_BYTES
from sequencer.protocol.results.block_layout import list_block_items
from sequencer.protocol.results.executed import ExecutedBlock
from tests.support.core import evm
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    make_leg,
    set_key,
    sign_certificate,
    sign_token,
    transfer,
    verify_token,
)
from tests.support.core.external_rollups import (
    DELTA,
    EPSILON,
    EXTERNAL_GENESIS,
    ExternalHarness,
    burn,
    declare,
    link,
    mint,
    write_leg,
    yes_verdict,
)
from tests.support.core.inbox import L1_SENDER, add_l1, certify_range, make_next_range
from tests.support.tools import needs_engine

EVM_ALICE = evm.ALICE.rjust(32, b"\0")
EVM_ROLLUP = evm.ROLLUPS[evm.CHAIN_A]


class Bridge(ExternalHarness):
    def __init__(self, **parameters: Any) -> None:
        genesis = replace(EXTERNAL_GENESIS, parameters=replace(EXTERNAL_GENESIS.parameters, **parameters))
        super().__init__(add_l1(genesis), runs=frozenset([DELTA]))

    def certify(self, *entries: Entry, **options: Any) -> bytes:
        return certify_range(self.genesis, make_next_range(self.engine, *entries), **options)

    def run_bytes(self, *items: bytes) -> list[str]:
        """Execute a block and return the reason or else the status of each item."""
        block = self.execute_items([(each, check_item(each, self.genesis.item_rules, verify_token)) for each in items])
        assert matches_commitment(block)
        return describe(block)

    def enter(self, *entries: Entry) -> list[str]:
        return self.run_bytes(self.certify(*entries))[1:]

    def force(self, bundle: Bundle) -> ForcedItem:
        return ForcedItem(L1_SENDER, self.check(bundle)[0])


def describe(block: ExecutedBlock) -> list[str]:
    return [result.reason or result.status.name for result in block.results]


def deposit(rollup: int, gwei: int, recipient: bytes = ALICE) -> Deposit:
    return Deposit(L1_SENDER, rollup, recipient, gwei)


def test_B4_entries_run_at_the_position_of_their_item_and_have_receipts() -> None:
    bridge = Bridge()
    early, forced, late = (bridge.bundle(make_leg(ALPHA, transfer(BOB, 2, "eth"))) for _ in range(3))
    entries: list[Entry] = [deposit(ALPHA, 5), bridge.force(forced), deposit(99, 1), AcceptedCheckpoint(0, 7), Freeze()]
    items = (bridge.check(early)[0], bridge.certify(*entries), bridge.check(late)[0])
    assert bridge.run_bytes(*items)[1:] == ["COMMIT"] * 3 + ["BAD_DESTINATION"] + ["COMMIT"] * 3
    assert bridge.get_balance(ALPHA, BOB, "eth") == 4
    keys = (inbox.INBOX_COUNT_KEY, inbox.ANCHORED_EPOCHS_KEY, inbox.ANCHORED_HEIGHT_KEY, inbox.BRIDGE_FROZEN_KEY)
    assert [bridge.get(0, key) for key in keys] == [5, 1, 7, 1]
    block = bridge.blocks[-1]
    assert list_block_items(block, items)[3::4] == (bridge.check(forced)[0], items[2])
    certificate = sign_certificate(block.commitment, genesis=bridge.genesis)
    for index, entry in enumerate(entries):
        item_id = forced.id if isinstance(entry, ForcedItem) else compute_entry_id(index, entry)
        receipt = verify_receipt(build_receipt(block, (), certificate, item_id), bridge.genesis, verify_ed25519)
        assert (receipt.index, receipt.rollups) == (index + 2, (ALPHA,) if index < 2 else ())


def test_B4_outsiders_or_altered_entries_cannot_invent_a_deposit() -> None:
    bridge = Bridge()
    outsider = replace(bridge.genesis.validators[2], public_key=BOB)
    inbox_range = make_next_range(bridge.engine, deposit(ALPHA, 5))
    message = inbox_range.compute_signing_bytes(bridge.genesis.network_id, 0)
    keys = [each.public_key for each in (*bridge.genesis.validators[:2], outsider)]
    foreign = inbox.encode_inbox_item(inbox_range, 0, [(key, sign_token(key, message)) for key in keys])
    altered = bridge.certify(deposit(ALPHA, 5)).replace(deposit(ALPHA, 5).to_bytes(), deposit(ALPHA, 6).to_bytes())
    assert bridge.run_bytes(foreign, altered) == ["BAD_SIGNATURE"] * 2


def test_B4_ranges_are_cut_greedily_and_fit_an_item_of_the_largest_committee() -> None:
    small = ForcedItem(L1_SENDER, b"x")
    large = ForcedItem(L1_SENDER, bytes(4_096))
    entries = [deposit(1, 1)] * 70 + [small] * 17 + [large] * 11 + [deposit(1, 1)] * 60 + [large] * 2
    ranges = list(inbox.cut_ranges(InboxRange(0, bytes(32), tuple(each.to_bytes() for each in entries))))
    assert [len(inbox_range.entries) for inbox_range in ranges] == [64, 22, 64, 10]
    votes = [(bytes(32), bytes(64))] * MAX_COMMITTEE_SIZE
    assert len(inbox.encode_inbox_item(ranges[2], U64_MAX, votes)) + 1_024 < MAX_ITEM_BYTES


def test_B5_deposit_waits_for_a_pending_bundle_survives_a_restore_and_reaches_an_external_rollup() -> None:
    bridge = Bridge(max_pending_items_per_rollup=1)
    holder = bridge.bundle(make_leg(DELTA, set_key("kv/a")))
    bridge.run(holder)
    assert bridge.enter(deposit(DELTA, 5), deposit(BETA, 3)) == ["PENDING", "COMMIT"]
    assert (bridge.get(0, "in_transit/eth"), bridge.get(0, f"reserve/{BETA}/eth")) == (5, 3)
    bridge.restart()
    bridge.run(yes_verdict(holder))
    assert (bridge.get(0, "in_transit/eth"), bridge.get(0, f"reserve/{DELTA}/eth")) == (None, 5)
    assert bridge.get_balance(DELTA, ALICE, "eth") == 5


def test_B5_nothing_but_a_deposit_creates_ether() -> None:
    bridge = Bridge()
    assert bridge.enter(bridge.force(bridge.bundle(make_leg(ALPHA, mint(5, "eth"))))) == ["UNBALANCED"]
    lie = bridge.bundle(
        make_leg(DELTA, burn(5, "eth")),
        make_leg(ALPHA, mint(5, "eth"), access=declare(write=[f"balance/eth/{ALICE.hex()}"])),
        nonce_key=1,
    )
    bridge.run(lie, yes_verdict(lie))
    assert bridge.get_reasons() == ["RESERVE:delta"]
    assert bridge.enter(deposit(ALPHA, U64_MAX)) == ["COMMIT"]
    assert bridge.run_bytes(bridge.certify(deposit(BETA, 1))) == ["RESERVE"]


@needs_engine
def test_B5_genesis_with_an_l1_and_unbacked_ether_is_rejected() -> None:
    genesis = add_l1(evm.make_evm_genesis())
    funded = replace(genesis.rollups[0], state=((f"balance/eth/{ALICE.hex()}", 1),))
    for rollups in ((funded,), evm.make_evm_genesis().rollups):
        start_engine(replace(genesis, rollups=rollups, l1=None))
        with pytest.raises(LocalError, match="must hold no ether"):
            start_engine(replace(genesis, rollups=rollups))


def test_B8_forced_bundle_times_out_for_its_own_rollup_and_one_behind_it_keeps_its_time() -> None:
    bridge = Bridge()
    holder = bridge.bundle(write_leg(DELTA), write_leg(EPSILON, "pool"))
    swap = bridge.bundle(write_leg(ALPHA, "pool"), write_leg(EPSILON, "pool"))
    payment = bridge.bundle(write_leg(ALPHA, "pool"))
    assert bridge.enter(*map(bridge.force, (holder, swap, payment))) == ["PENDING"] * 3
    bridge.run(yes_verdict(holder, EPSILON))
    bridge.run_until(30)
    assert bridge.get_reasons() == ["TIMEOUT:delta"]
    bridge.run_until(47)  # The swap would have timed out by now if it had used the holder's ticks too.
    bridge.run(yes_verdict(swap, EPSILON, links=[link(holder, Status.ABORT)]))
    assert bridge.get_reasons() == ["COMMIT", "COMMIT"]


def test_B8_invalid_bytes_are_consumed_without_effect() -> None:
    bridge = Bridge()
    forged = bridge.check(bridge.bundle(make_leg(ALPHA, set_key("kv/a"))))[0][:-1] + b"?"
    items = (b"", b"\x93\x01", forged, bridge.certify(deposit(ALPHA, 5)))
    reasons = bridge.enter(*(ForcedItem(L1_SENDER, item) for item in items))
    assert reasons == ["UNKNOWN_KIND", "MALFORMED", "BAD_SIGNATURE", "UNKNOWN_KIND"]
    assert (bridge.get(0, inbox.INBOX_COUNT_KEY), bridge.get(0, inbox.ETHER_DEPOSITED_KEY)) == (4, None)


def enter_evm(harness: evm.EvmHarness, *entries: Entry) -> list[str]:
    block = harness.run(certify_range(harness.genesis, make_next_range(harness.engine, *entries)), step_work=1)
    assert matches_commitment(block)
    return describe(block)[1:]


@needs_engine
def test_B5_deposit_to_an_evm_rollup_credits_wei_and_seals_a_block() -> None:
    harness = evm.EvmHarness(add_l1(evm.make_evm_genesis()))
    entries = (deposit(EVM_ROLLUP, 5, EVM_ALICE), deposit(EVM_ROLLUP, 2, b"\1" + EVM_ALICE[1:]))
    assert enter_evm(harness, *entries) == ["COMMIT", "BAD_DESTINATION"]
    state = harness.engine.state.latest.get_state(EVM_ROLLUP)
    assert (read_head(state).number, read_account(state, evm.ALICE).balance) == (1, 5 * 10**9)
    assert harness.get(0, f"reserve/{EVM_ROLLUP}/eth") == 5


def test_B4_inbox_item_is_unknown_on_a_network_without_an_l1() -> None:
    item = certify_range(EXTERNAL_GENESIS, InboxRange(0, bytes(32), (Freeze().to_bytes(),)))
    checked = check_item(item, EXTERNAL_GENESIS.item_rules, verify_token)
    assert isinstance(checked, Rejection)
    assert checked.reason is Reason.UNKNOWN_KIND
