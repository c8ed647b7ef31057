"""The cases of `settlement_contract`. A rejected call breaks exactly one rule."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import astuple, replace
from hashlib import sha256
from typing import Any, TypeAlias

from sequencer_spec.claims import Claim, ClaimKind, ClaimProof, Sibling
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.samples import fill
from sequencer_spec.generators.settlement_contract.scenario import ALICE, BOB, FREEZE_DELAY, Committee, Scenario
from sequencer_spec.settlement_contract import (
    BASE_PRICE_WEI,
    GWEI,
    MAX_SUPPLY,
    Leaf,
    compute_root,
    hash_approval,
    hash_checkpoint,
)

Rows: TypeAlias = Iterator[tuple[str, str, Scenario]]
ENTRIES = "l1-contract#inbox-entries-and-fees"
CLAIMS = (
    Claim(ClaimKind.WITHDRAWAL, fill(1), ALICE, 10),
    Claim(ClaimKind.WITHDRAWAL, fill(1), BOB, 15),
    Claim(ClaimKind.WITHDRAWAL, fill(2), BOB, 5),
    Claim(ClaimKind.BALANCE, fill(3), ALICE, 40),
    Claim(ClaimKind.IN_TRANSIT, fill(4), BOB, 20),
    Claim(ClaimKind.REMAINDER, fill(5), BOB, 10),
)


def list_cases() -> list[Case]:
    """Return the cases in the order of the rules."""
    groups = (_sign, _accept, _count_signers, _append, _pay, _freeze, _exit, _hand_over)
    return [Case(name, rules, s.input, s.is_negative) for group in groups for name, rules, s in group()]


def _fund() -> Scenario:
    """Return a contract that has anchored `CLAIMS`."""
    return Scenario().deposit(100).anchor(CLAIMS)


def _change(value: Any) -> Any:
    return value + 1 if isinstance(value, int) else bytes([value[0] ^ 1]) + value[1:]


def _sign() -> Rows:
    for field in ("chain_id", "address"):
        s = Scenario()
        other = replace(s.contract, **{field: _change(getattr(s.contract, field))})
        s.post(digest=hash_checkpoint(other, s.make_checkpoint()), refused="wrong signature").post()
        yield f"A checkpoint that was signed for another {field} is rejected", "B1.1", s
    s = Scenario().deposit(100)
    checkpoint = s.make_checkpoint(CLAIMS)
    for field, value in checkpoint._asdict().items():
        digest = hash_checkpoint(s.contract, checkpoint._replace(**{field: _change(value)}))
        s.post(checkpoint, digest=digest, refused="wrong signature")
    yield "The signatures cover every field of a checkpoint", "B1.1", s.post(checkpoint)


def _accept() -> Rows:
    s = Scenario().anchor(epoch=1, refused="wrong epoch").anchor().anchor(epoch=0, refused="wrong epoch")
    yield "Checkpoints are accepted only in order of epoch", "B2.1", s.anchor(epoch=2, refused="wrong epoch").anchor()

    s = Scenario().anchor(height=10).anchor(height=9, refused="stale height").anchor(height=10, refused="stale height")
    yield "The height must rise", "B2.2", s.anchor(height=11)

    s = Scenario().force().force().anchor().anchor(count=1, refused="stale inbox count")
    yield "The inbox count may stay but not fall", "B2.2", s.anchor(count=2)

    s = Scenario().anchor(inbox_count=1, refused="unknown inbox count").force().force()
    s.anchor(inbox_count=1, refused="wrong inbox hash").anchor(inbox_hash=fill(7), refused="wrong inbox hash")
    yield "The inbox hash must be the contract's own at that count", "B2.3", s.anchor(count=1)

    s = Scenario().deposit(100).force().deposit(20).deposit(3)
    for total in (119, 121, 123):
        s.anchor(count=3, ether_total=total, refused="wrong total")
    yield "The total must be the sum of the covered deposits", "B2.4", s.anchor(count=15)

    s = Scenario()
    following = Committee("w")
    s.post(committee=following, refused="wrong committee").anchor(next_committee_hash=following.hash)
    s.post(refused="wrong committee").post(committee=following)
    yield "Each checkpoint names the committee that signs the next", "B2.5", s

    s = Scenario().post(signers=[0], committee=Committee("v", (9, 1, 1, 1)), refused="wrong committee")
    yield "The committee's hash covers the powers", "B2.5", s


def _count_signers() -> Rows:
    for subject, powers, too_few, enough in (
        ("Two of four signers are", (1, 1, 1, 1), (0, 3), (1, 2, 3)),
        ("Exactly two thirds of the power are", (1, 1, 1), (0, 1), (0, 1, 2)),
        ("Most signers with too little power are", (1, 1, 1, 4), (0, 1, 2), (0, 3)),
        ("No signers are", (1,), (), (0,)),
    ):
        s = Scenario(powers).post(signers=too_few, refused="no quorum").post(signers=enough)
        yield f"{subject} no quorum", "B2.6", s
    for subject, keys in (("first", (2, 1, 3)), ("middle", (0, 2, 3)), ("last", (0, 1, 2))):
        s = Scenario().post(keys=keys, refused="wrong signature")
        yield f"A checkpoint whose {subject} signature is by another member is rejected", "B2.6", s
    s = Scenario().post(keys=(0, 0, 0), refused="wrong signature").post(keys=(1, 0, 3), refused="wrong signature")
    yield "Repeated or reordered signatures are rejected", "B2.6", s

    s = Scenario().post(signers=(0, 1, 3, 4), keys=(0, 1, 3), refused="unknown signer")
    s.post(keys=(0, 1), refused="wrong number of signatures")
    s.post(keys=(0, 1, 3, 2), refused="wrong number of signatures")
    yield "The bitmap must name members, each with one signature", "B2.6", s


def _append() -> Rows:
    s = Scenario().deposit(0, refused="empty deposit").deposit(MAX_SUPPLY - 5).deposit(6, refused="supply overflow")
    yield "A deposit must be positive and keep the sum within 62 bits", f"{ENTRIES}.1", s.deposit(5)

    s = Scenario().force(0, refused="wrong item size").force(4_097, refused="wrong item size").force(4_096)
    yield "A forced item has 1 to 4,096 bytes", f"{ENTRIES}.2 {ENTRIES}.3", s.force(1)

    s = (
        Scenario()
        .deposit(5, wei=5 * GWEI + BASE_PRICE_WEI - 1, refused="too little value")
        .deposit(5)
        .deposit(5, wei=10**18)
    )
    yield "A deposit pays for one unit, and excess value is returned", f"{ENTRIES}.3", s

    s = Scenario().force(wei=16 * BASE_PRICE_WEI - 1, refused="too little value").force(wei=16 * BASE_PRICE_WEI)
    yield "A forced item pays for 16 units and one more per 32 bytes", f"{ENTRIES}.3", s.force(31).force(32)

    s = Scenario().force(count=15).deposit(1, count=16).deposit(1, refused="too little value").deposit(1, wei=10**18)
    s.force(count=15).deposit(1, wei=10**18, count=15).force().deposit(1, wei=10**18)
    yield "The price doubles with every 256 units of backlog", f"{ENTRIES}.3", s

    s = Scenario().force(count=17).wait(16).deposit(1, refused="too little value").wait(1).deposit(1)
    s.deposit(1, refused="too little value").wait(900).force(count=16).force()
    yield "The backlog shrinks by one unit per second, down to zero", f"{ENTRIES}.3", s

    s = Scenario().deposit(5).force().deposit(1).anchor(count=2).anchor().anchor()
    yield "A checkpoint earns half of the fees of the entries that it is the first to cover", f"{ENTRIES}.4", s


def _pay() -> Rows:
    s = _fund().claim("withdraw", CLAIMS, 0).claim("withdraw", CLAIMS, 1).claim("withdraw", CLAIMS, 2)
    yield "Anyone can have withdrawals paid, each recorded by id and payee", "B6.1 B6.2 B6.5", s

    s = _fund().claim("withdraw", CLAIMS, 3, "wrong root", kind=ClaimKind.WITHDRAWAL)
    for field in ("id", "payee", "amount"):
        s.claim("withdraw", CLAIMS, 0, "wrong root", **{field: _change(getattr(CLAIMS[0], field))})
    yield "A claim with any altered field is rejected", "B6.1", s

    leaf = Leaf(*astuple(CLAIMS[2]))
    path = ClaimProof.build(CLAIMS, 2).path
    for position, subject in enumerate(("first", "middle", "last")):
        s = _fund()
        step = path[position]
        for changed in (
            step._replace(digest=fill(7)),
            step._replace(total=step.total + 1),
            step._replace(is_left=not step.is_left),
        ):
            s.call("withdraw", leaf, (*path[:position], changed, *path[position + 1 :]), refused="wrong root")
        yield f"A path whose {subject} step is altered is rejected", "B6.1", s

    s = Scenario().deposit(100).anchor(CLAIMS[:3]).claim("withdraw", CLAIMS[:3], 0, "wrong sum")
    yield "A path that leads to the root with another total is rejected", "B6.1", s

    path = Sibling(fill(7), 2**127, False), Sibling(fill(8), 2**127 + 100 - leaf.amount, False)
    below = compute_root(leaf, path[:1])
    root = sha256(b"\1" + below.digest + below.sum.to_bytes(16) + fill(8) + path[1].total.to_bytes(16)).digest()
    s = Scenario().deposit(100).anchor(ether_root=root).call("withdraw", leaf, path, refused="sum overflow")
    yield "A path whose sum wraps around to the total is rejected", "B6.1", s

    grown = (replace(CLAIMS[0], amount=35), replace(CLAIMS[1], amount=5), replace(CLAIMS[3], amount=60))
    s = _fund().claim("withdraw", CLAIMS, 0).claim("withdraw", CLAIMS, 0, "already paid").claim("withdraw", CLAIMS, 1)
    s.anchor(grown).claim("withdraw", grown, 0).claim("withdraw", grown, 1, "already paid")
    yield "A claim is paid only as far as it has grown", "B6.2", s

    s = _fund().anchor(grown).claim("withdraw", CLAIMS, 0, "wrong root")
    yield "A withdrawal of an earlier checkpoint is rejected", "B6.1", s

    s = _fund().call("withdraw", leaf, ClaimProof.build(CLAIMS, 2).path, reenters=BOB)
    yield "A payee that repeats the call while it is being paid gets the amount once", "B6.3", s

    false = (replace(CLAIMS[0], id=fill(8), amount=91), replace(CLAIMS[3], amount=9))
    exact = (replace(CLAIMS[0], id=fill(8), amount=90), replace(CLAIMS[3], amount=10))
    s = _fund().claim("withdraw", CLAIMS, 0).deposit(500).anchor(false, count=1)
    s.claim("withdraw", false, 0, "insolvent").anchor(exact, count=1).claim("withdraw", exact, 0)
    yield "A false tree cannot reach the deposits that wait", "B6.4", s

    s = _fund()
    for index in (3, 4, 5):
        s.claim("withdraw", CLAIMS, index, "not a withdrawal")
    s.claim("exit", CLAIMS, 3, "not frozen").claim("exit", CLAIMS, 0, "not frozen")
    yield "Before the freeze, only withdrawals are paid and nobody can exit", "B6.5 B10.1", s


def _freeze() -> Rows:
    s = Scenario().wait(2 * FREEZE_DELAY).call("freeze", refused="too early").deposit(5).wait(FREEZE_DELAY - 1)
    s.deposit(5).call("freeze", refused="too early").wait(1).call("freeze", sender=BOB)
    yield "The oldest waiting entry starts the freeze delay", "B9.1 B9.2", s

    s = Scenario().deposit(5).wait(FREEZE_DELAY).anchor().call("freeze", refused="too early")
    s.wait(FREEZE_DELAY - 1).call("freeze", refused="too early").wait(1).call("freeze")
    yield "A checkpoint that covers all entries starts the delay with its own", "B9.1 B9.2", s

    s = Scenario().force().wait(FREEZE_DELAY - 1).anchor(count=0).wait(1).anchor(count=0).call("freeze")
    yield "Checkpoints that ignore an entry do not postpone the freeze", "B9.2", s

    s = _fund().freeze().wait(10**8).deposit(5, refused="frozen").force(refused="frozen").anchor(refused="frozen")
    yield "A frozen contract accepts no entry and no checkpoint", "B9.3", s.call("freeze", refused="frozen")


def _exit() -> Rows:
    s = _fund().claim("withdraw", CLAIMS, 0).freeze().claim("exit", CLAIMS, 0, "already paid")
    s.claim("withdraw", CLAIMS, 1)
    for index in (2, 3, 4, 5):
        s.claim("exit", CLAIMS, index)
    yield "After the freeze, every kind of claim is paid once", "B10.1 B6.2", s

    last = (replace(CLAIMS[3], payee=BOB, amount=100),)
    s = _fund().anchor(last).freeze().claim("exit", CLAIMS, 3, "wrong root").claim("exit", last, 0)
    yield "Only the claims of the last checkpoint can exit", "B10.2", s

    s = _fund().deposit(7).deposit(8, sender=BOB).refund(2, refused="not frozen").freeze().refund(3).refund(2)
    yield "After the freeze, a waiting deposit is refunded once", "B10.3", s.refund(2, refused="already refunded")

    s = _fund().deposit(7).freeze().refund(2, reenters=ALICE)
    yield "A sender that repeats the call while it is being refunded gets the amount once", "B10.3", s

    s = _fund().force(44).deposit(7).freeze().refund(0, refused="not waiting")
    for index in (1, 2, 4):
        s.refund(index, refused="not a deposit")
    entry = s.contract.entries[3]
    for index, claimed in ((3, entry.replace(ALICE, BOB)), (3, entry[:-1] + b"\x09"), (2, entry), (5, entry)):
        s.call("refund", index, claimed, refused="wrong entry")
    yield "No other entry is refunded", "B10.4", s


def _hand_over() -> Rows:
    successor = Committee("w")
    s = _fund().hand_over(successor, signers=(0, 1), refused="no quorum")
    s.hand_over(successor, committee=successor, refused="wrong committee")
    yield "A handover needs a quorum of the expected committee", "U5.1", s

    s = _fund()
    changes: list[dict[str, Any]] = [{"chain_id": 1}, {"address": BOB}, {"epochs": 0}, {"epochs": 2}]
    digests = [hash_approval(replace(s.contract, **change), fill(9), successor.hash) for change in changes]
    digests += [hash_approval(s.contract, fill(8), successor.hash), hash_approval(s.contract, fill(9), fill(8))]
    for digest in digests:
        s.hand_over(successor, digest=digest, refused="wrong signature")
    yield "Approvals for another chain, contract, epoch, network or committee are rejected", "U5.1", s

    s = _fund()
    s.hand_over(s.committee, refused="same committee").freeze().hand_over(successor, refused="frozen")
    yield "A handover to the same committee or after the freeze is rejected", "U5.2", s

    s = _fund().hand_over(successor).post(refused="wrong committee").claim("withdraw", CLAIMS, 0)
    s.post(s.make_checkpoint(height=s.contract.height), committee=successor, refused="stale height")
    s.post(committee=successor)
    yield "After a handover the claims and the anchored height remain", "U5.1 U5.3", s

    s = _fund().wait(FREEZE_DELAY - 1).hand_over(successor).wait(1).call("freeze").claim("exit", CLAIMS, 3)
    yield "A handover does not postpone the freeze", "U5.3", s
