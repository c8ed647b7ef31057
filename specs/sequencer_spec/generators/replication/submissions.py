"""Cases for what binds every mempool: resent items are ordered, tables stay bounded, and gossip is not repeated.

A node may hold, reject or batch an item that is not admissible yet. The cases therefore look for an item in the lane
only after its client has resent it at a height at which it is admissible (I13).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import EvmTerms
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.encrypted_bundles import encrypt_message, get_recipients, make_outer
from sequencer_spec.generators.execution.scenario import leg, op, put
from sequencer_spec.generators.inbox import certify, deposit
from sequencer_spec.generators.obligations import GRACE_MS
from sequencer_spec.generators.replication.members import send_shares
from sequencer_spec.generators.replication.network import ME, Network
from sequencer_spec.generators.replication.rollups import OPTIMISTIC, OWN, make_external
from sequencer_spec.generators.replication.scenario import (
    ALL,
    NO_OFFER,
    Rows,
    Scenario,
    abbreviate,
    start_follower,
    start_member,
)
from sequencer_spec.generators.samples import (
    ALICE,
    BOB,
    CAROL,
    authorize,
    bind,
    fill,
    make_delegation,
    make_transaction,
    sign_as_sender,
    sign_bundle,
)
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.peer_messages import Have
from sequencer_spec.types.batch import decode_payload
from sequencer_spec.types.control import AccountEdit, EditAccounts
from sequencer_spec.types.encryption import pad
from sequencer_spec.types.genesis import Rollup, RollupKind
from sequencer_spec.types.inbox import InboxBody

RULE = "I13.2"
DATA = Rollup(OWN, "own", "data", RollupKind.EMBEDDED, (), ())
EVM = Rollup(OWN, "own", "evm", RollupKind.EMBEDDED, (), (), chain_id=901)


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (
        _resend_bundles,
        _resend_transactions,
        _fill,
        _gossip,
        _withhold_gossip,
        _forget,
        _edit_nonces,
        _encrypt_for_many,
        _open_gaps,
        _overload,
    ):
        yield from group()


def _start(n: Network) -> Scenario:
    return start_member(n, "exceeded responses")


def _submit(s: Scenario, *items: bytes, **options: Any) -> Scenario:
    return s.step(submit=[abbreviate(to_hex(item)) for item in items], **{"wait": 1_000} | options)


def _order(s: Scenario, *items: bytes, lane: int = 0) -> Scenario:
    """Finalize and certify a block."""
    block = s.network.extend(*items, lane=lane)
    for batch in block.batches if lane != ME else ():
        s.receive(lane, batch, merge=True)
    s.finalize(block if lane == ME else replace(block, batches=()))
    return s.receive(0, s.network.certify_height(block.header.height)).expect(height=block.header.height)


def _resend(s: Scenario, items: Sequence[bytes], *, is_owed: bool = True) -> Scenario:
    """Submit each item, expect it in the lane, and order it.

    Every node owes that outcome, unless `is_owed` is false or the case has finalized a batch of this node's making.
    """
    has_own_batch = any(batch.header.lane == ME for block in s.network.blocks for batch in block.batches)
    for item in items:
        if is_owed and not has_own_batch:
            _submit(s.begin_period(), item, observe=["batched"], wait=GRACE_MS).require(RULE, batched=1)
        else:
            _submit(s, item, observe=["batched"])
        _order(s.expect(batched=1), item)
        assert s.network.ledger.state.decisions, "the item must be admissible"
    return s


def _sync(s: Scenario, *items: bytes) -> Scenario:
    """Give a full node a certified block."""
    height = (block := s.network.extend(*items)).header.height
    return s.respond(s.node.block_sync.last, block, commitment=s.network.certify_height(height)).expect(height=height)


def _publish(n: Network, payer: bytes, nonce_key: int, sequence: int, size: int = 60_000) -> bytes:
    data = leg(OWN, signer=payer, entries=[bytes(size // 2)] * 2)
    return n.make_item(data, payer=payer, nonce_key=nonce_key, sequence=sequence)


def _pay(sender: str, nonce: int, **changes: Any) -> bytes:
    return encode((7, EvmTerms(0), [sign_as_sender(make_transaction(sender, nonce=nonce, **changes)).raw]))


def _resend_bundles() -> Rows:
    n = Network()
    items = [n.make_item(sequence=number) for number in range(4)]
    s = _submit(_start(n), items[3], items[1], n.make_item(sequence=99), b"item", n.make_item(payer=CAROL))
    _resend(_order(_resend(s, items[:2]), items[2]), items[3:])
    yield "Bundles that arrive out of order are batched once their predecessors have run", RULE, _submit(s, *items)

    n = Network()
    old, new, other = ([n.make_item(sequence=i, valid_until=2**32 - k) for i in range(3)] for k in (1, 2, 3))
    s = _submit(_submit(_start(n), *old[1:], new[1]), old[0], new[0], other[0])
    yield (
        "A bundle is batched after others have replaced its predecessors",
        RULE,
        _resend(_order(s, *other[:2]), old[2:]),
    )

    n = Network()
    short = [n.make_item(sequence=number, valid_until=n.genesis.time_ms // 1_000 + 1) for number in (0, 3)]
    items = [n.make_item(sequence=number, valid_from=5 if number == 0 else 1) for number in range(3)]
    s = _submit(_submit(_submit(_start(n), short[0]), items[1]), short[1])
    _order(_order(_order(_order(s)), short[0], lane=ME), items[1], lane=ME)
    yield "Bundles are batched after their predecessor has expired in the lane", RULE, _resend(s, items)

    n = Network(funds={ALICE: 3_000}, fee_per_byte=0, fee_per_state_byte=0)
    items = [n.make_item(nonce_key=1), n.make_item(), n.make_item(sequence=1)]
    yield "A payer can spend its whole fee balance", RULE, _resend(_start(n), items)

    n = Network()
    block = n.extend_encrypted()
    (encrypted,) = decode_payload(block.batches[0].payload)
    plain = n.make_item(nonce_key=1, sequence=1)
    s = _submit(_submit(_start(n), encrypted, observe=["batched"]).expect(batched=1), plain)
    send_shares(s.finalize(block), n, 1, 0, 1)
    yield "An encrypted bundle and its plain successor are batched", RULE, _resend(s, [plain])

    n = Network(epoch_ms=1_000, lane_window=1)
    first = n.make_item(nonce_key=1)
    item = n.make_item()
    s = _order(_submit(_submit(start_member(n), first), item, n.make_item(sequence=2)), first).wait(100)
    yield (
        "A bundle that is resent in the next epoch enters the new lane",
        f"{RULE} E5.15",
        _submit(s.greet(0, 1), item, observe=["batched"]),
    )

    n = Network(lane_window=1)
    first = n.make_item(valid_until=n.genesis.time_ms // 1_000 + 1)
    second = n.make_item(sequence=1)
    s = _submit(_submit(start_member(n), first), second).wait(1_000)
    _order(s, first, lane=ME).receive(0, Have((), (0, 0, 0, 1), ()))
    yield "A bundle that has found the lane full is batched later", RULE, _resend(s, [second])

    n = Network(rollups=[make_external(OWN, "own", 1, **OPTIMISTIC)])
    s = _order(start_member(n).step(submit=[to_hex(n.make_item())]), n.make_item())
    yield "An escape is batched after a bundle that ran at once", RULE, _resend(s, [n.make_item(put(OWN), sequence=1)])


def _resend_transactions() -> Rows:
    def start() -> Scenario:
        n = Network(has_l1=True, rollups=[EVM], evm_gas_burst=300_000)
        entries = tuple(deposit(OWN, make_transaction(name).sender, 10**12) for name in ("alice", "bob"))
        return _order(_start(n), certify(n.genesis.hash, InboxBody(0, 0, ZERO_DIGEST, entries, ()), ("v0", "v1", "v2")))

    s = start()
    terms = EvmTerms(2**32 - 1)
    legs = bind(terms, make_transaction(nonce=1), make_transaction("bob", nonce=1), network_id=s.genesis.network_id)
    items = [
        _pay("alice", 0),
        _pay("bob", 0),
        encode((7, terms, [transaction.raw for transaction in legs])),
        _pay("bob", 2),
    ]
    _submit(s, *reversed(items[2:]))
    yield "An Ethereum bundle is batched after the predecessors of all its legs", RULE, _resend(s, items, is_owed=False)

    s = start()
    delegation = sign_as_sender(make_delegation(authorize()))
    items = [encode((7, EvmTerms(0), [delegation.raw])), _pay("bob", 1)]
    yield "A delegation and the next transaction of its account are batched", RULE, _resend(s, items)

    s = start()
    dearer = _pay("alice", 0, value=6 * 10**20)
    _order(
        _order(_submit(_submit(s, _pay("alice", 0)), later := _pay("alice", 1, value=6 * 10**20)), dearer),
        _pay("alice", 0),
        lane=ME,
    )
    _order(s, later, lane=ME)
    yield "A transaction is batched after its nonce was ordered without funds", RULE, _resend(s, [_pay("alice", 1)])


def _fill() -> Rows:
    s = _start(n := Network(rollups=[DATA]))
    _submit(s, *(_publish(n, ALICE, 0, number) for number in range(20)))
    s.finalize(n.extend(*(n.make_item(sequence=number) for number in range(20))))
    s.wait(10_000).receive(0, n.certify_height(1))
    yield "Bundles whose sequence numbers are used leave room for others", RULE, _resend(s, [n.make_item(sequence=20)])

    s = _start(n := Network(rollups=[DATA])).step(restart=True)  # Nothing enters the lane until the HELLOs (D3).
    short = n.make_item(nonce_key=3, valid_until=n.genesis.time_ms // 1_000)
    _submit(s, short, _publish(n, ALICE, 3, 1), _publish(n, ALICE, 3, 2))
    for payer in (ALICE, BOB):
        for key in range(2):
            _submit(s, *(_publish(n, payer, key, sequence) for sequence in range(1, 16)))
    name = "Bundles behind gaps stay within their bound and leave room for others"
    yield name, f"{RULE} I11.1", _resend(_order(s).greet(0, 1), [n.make_item(nonce_key=2)])


def _gossip() -> Rows:
    n = Network()
    items = [n.make_item(sequence=number) for number in range(2)]
    s = start_follower(n, "gossiped exceeded")
    s.step(gossip=[to_hex(items[1])], wait=100).step(gossip=[*map(to_hex, items)], wait=4_000)
    s.respond(s.node.block_sync.last, n.extend(*items)).expect(height=1).is_negative = True
    yield "A full node does not publish gossiped bundles again", "p2p#items.7", s

    s = start_member(Network(), "gossiped exceeded").step(gossip=[*map(to_hex, [*items, *items, b"item"])])
    yield (
        "A gossiped bundle is batched once a client submits it",
        f"{RULE} p2p#items.7",
        _resend(s, items, is_owed=False),
    )

    s = start_member(Network(), "lane").step(gossip=[to_hex(items[0])], wait=5_000, observe=[])
    _submit(s, items[0], observe=[]).step(gossip=[to_hex(items[0])], wait=5_000).expect_lane()
    _submit(s.step(restart=True).greet(0, 1).expect_lane(), items[0]).expect_lane().is_negative = True
    yield "Neither gossip nor a restart makes a resent bundle enter the lane twice", "O5.2", s

    s = _start(n := Network())
    _submit(s.step(gossip=[to_hex(n.make_item(nonce_key=1))]), items[0])
    for _ in range(4):
        _order(s).wait(1_000)
    yield "A validator whose lane is left out keeps batching", RULE, _resend(s, items)

    s = start_member(n := Network(), "gossiped")
    items = [n.make_item(sequence=number) for number in range(6)]
    for item in items:
        _submit(s, item)
    for item in items:
        _order(s, item, lane=ME).wait(1_000).is_negative = True
    yield "A validator does not gossip the bundles of a lane that advances", "p2p#items.1", s


def _withhold_gossip() -> Rows:
    s = start_member(n := Network(), "gossiped")
    items = [n.make_item(sequence=number) for number in range(5)]
    for item in items:
        _submit(s, item)
    for item in items:
        _order(_order(s), item, lane=ME).wait(1_000).is_negative = True
    yield "A validator does not gossip the bundles of a lane that advances in every other block", "p2p#items.1", s

    s = Scenario(n, "gossiped responses", without_gossip=True).receive(ALL, NO_OFFER)
    yield "A full node without gossip answers submissions", "O5", _submit(s, items[1], items[0], items[0], wait=3_000)


def _forget() -> Rows:
    n = Network(funds={ALICE: 1_000}, fee_per_byte=0, fee_per_state_byte=0)
    short = n.make_item(nonce_key=1, valid_until=n.genesis.time_ms // 1_000 + 1)
    s = _order(_order(_order(_submit(_start(n), short))), short, lane=ME)
    yield "A payer can spend the fee of a bundle that has expired", RULE, _resend(s, [n.make_item()])

    n = Network(epoch_ms=2_000)
    items = [n.make_item(sequence=number) for number in range(2)]
    s = _order(_order(_submit(_start(n), items[0]))).greet(0, 1)
    _order(_submit(s, items[0], observe=["lane"]).expect_lane(), items[0], lane=ME)
    yield "A bundle that has moved to the next epoch's lane is ordered once", "O5.2 E5.15", _resend(s, items[1:])

    n = Network()
    short = n.make_item(valid_until=n.genesis.time_ms // 1_000 + 1)
    second = n.make_item(sequence=1, valid_until=n.genesis.time_ms // 1_000 + 1)
    items = [n.make_item(sequence=number) for number in range(3)]
    s = _order(_order(_order(_submit(_start(n), short, second, items[2]))), *items[:2])
    _submit(s, items[2], observe=["lane"]).expect_lane().is_negative = True
    yield "A batched bundle gets no second copy after its expired predecessors are replaced", "O5.2", s


def _edit_nonces() -> Rows:
    s = _start(n := Network(rollups=[EVM], is_development=True))
    for sequence, nonce in enumerate((5, 2**60, 1)):
        edit = EditAccounts(OWN, (AccountEdit(make_transaction().sender, (10**20).to_bytes(30), nonce),))
        _order(s, n.make_item(leg(0, op("control"), entries=[encode(edit)]), sequence=sequence))
        _submit(s, _pay("alice", nonce), observe=["batched"]).expect(batched=1)
    yield "A transaction is batched after a test control has raised or lowered its sender's nonce", RULE, s


def _encrypt_for_many() -> Rows:
    n = Network(size=24)
    bundle = encrypt_message(pad(n.make_item()), make_outer(n.genesis), get_recipients(n.genesis.committee))
    s = _submit(start_member(n, "batched"), sign_bundle(bundle).item_bytes, wait=GRACE_MS)
    s.expect(batched=1).require(RULE, batched=1)
    yield "An encrypted bundle is batched although a block admits fewer than one per validator", RULE, s


def _fill_gapped(s: Scenario) -> Scenario:
    for payer in (ALICE, BOB):
        for key in range(2):
            _submit(s, *(_publish(s.network, payer, key, sequence) for sequence in range(1, 14)), wait=0)
    return s


def _open_gaps() -> Rows:
    n = Network(rollups=[DATA], funds={CAROL: 280_000}, fee_per_state_byte=0)
    early = [_publish(n, ALICE, 5, number, 2) for number in reversed(range(15))]
    s = _fill_gapped(_sync(_submit(start_follower(n, "exceeded responses"), *early, wait=0), *early[::-1]))
    later = [_publish(n, CAROL, 0, number, 30_000) for number in range(1, 5)]
    _submit(s, _publish(n, CAROL, 0, 0), _publish(n, CAROL, 1, 0), *later, wait=100)
    _sync(s, *(_publish(n, CAROL, 2, number, 57_000) for number in range(4))).wait(10_000)
    yield "Bundles stay within the bound on gaps when their predecessor becomes unaffordable", "I11.1", s

    n = Network(has_l1=True, rollups=[DATA, replace(EVM, id=OWN + 1, name="other")])
    entries = tuple(deposit(OWN + 1, make_transaction(name).sender, 10**12) for name in ("alice", "bob"))
    s = Scenario(n, "exceeded responses", without_gossip=True).receive(ALL, NO_OFFER)
    terms = EvmTerms(2**32 - 1)
    _fill_gapped(_sync(s, certify(n.genesis.hash, InboxBody(0, 0, ZERO_DIGEST, entries, ()), ("v0", "v1", "v2"))))
    legs = bind(terms, make_transaction(), make_transaction("bob"), network_id=n.genesis.network_id)
    _submit(
        s,
        encode((7, terms, [transaction.raw for transaction in legs])),
        _pay("bob", 1, data=bytes(60_000), gas=700_000),
    )
    _submit(s, _pay("alice", 0, max_fee=2 * make_transaction().max_fee), wait=0)
    yield "Transactions stay within the bound on gaps when a replacement removes their predecessor", "I11.1", s


def _overload() -> Rows:
    payers = [fill(number)[: len(ALICE)] for number in range(1, 31)]
    n = Network(rollups=[DATA], funds=dict.fromkeys(payers, 10**9))
    s = _submit(_start(n), *(_publish(n, ALICE, 0, 0).replace(ALICE, payer) for payer in payers))
    yield "Forged bundles of many payers are not all checked at once", "I11.1", _resend(s, [n.make_item()])

    s = _submit(start_member(n := Network(lane_window=1), "exceeded"), n.make_item())
    _submit(s, n.make_item(sequence=1), repeat=4_097, wait=0)
    yield "At most 4,096 requests wait for a full lane", "I11.1", s

    s = start_follower(n := Network(), "exceeded responses")
    _submit(
        _sync(_submit(s, n.make_item(), wait=100), n.make_item()), n.make_item(sequence=1), repeat=1_030, wait=3_000
    )
    yield "A full node outlasts a bundle that is resent a thousand times", "I11.1", s

    s = start_follower(n := Network(rollups=[DATA], gossip_delay_ms=5), "exceeded responses")
    small = [n.make_item(nonce_key=key, sequence=number) for key in (1, 2) for number in (1, 0)]
    _sync(_submit(s, *small, _publish(n, BOB, 1, 1), wait=0), small[1], small[0])
    for first in range(0, 272, 8):
        items = (_publish(n, payer, 0, first + number, 64_000) for number in range(8) for payer in (ALICE, BOB))
        _sync(_submit(s, *items, wait=60, merge=True)).step(wait=60, merge=True)
    yield "Bundles that no validator orders stay within the size of the mempool", "I11.1", s.wait(0)
