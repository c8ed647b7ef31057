"""The cases of `settlement_contract`. A rejected call breaks exactly one rule."""

from collections.abc import Iterator
from dataclasses import astuple, replace
from hashlib import sha256
from typing import Any

from sequencer_spec.claims import Claim, ClaimKind, ClaimProof, Sibling
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.samples import fill
from sequencer_spec.generators.settlement_contract.scenario import ALICE, BOB, FREEZE_DELAY, Committee, Scenario
from sequencer_spec.generators.variants import name_positions, put
from sequencer_spec.settlement_contract import (
    BASE_PRICE_WEI,
    GWEI,
    MAX_SUPPLY,
    Leaf,
    compute_root,
    hash_approval,
    hash_checkpoint,
)

CLAIMS = (
    Claim(ClaimKind.WITHDRAWAL, fill(1), ALICE, 10),
    Claim(ClaimKind.WITHDRAWAL, fill(1), BOB, 15),
    Claim(ClaimKind.WITHDRAWAL, fill(2), BOB, 5),
    Claim(ClaimKind.BALANCE, fill(3), ALICE, 40),
    Claim(ClaimKind.IN_TRANSIT, fill(4), BOB, 20),
    Claim(ClaimKind.REMAINDER, fill(5), BOB, 10),
)


def list_cases() -> Iterator[Case]:
    """Yield the simplest cases, and then the others in the order of the rules."""
    yield from _list_simplest_cases()
    yield from _list_digest_cases()
    yield from _list_checkpoint_cases()
    yield from _list_quorum_cases()
    yield from _list_entry_cases()
    yield from _list_fee_cases()
    yield from _list_claim_proof_cases()
    yield from _list_payment_cases()
    yield from _list_freeze_cases()
    yield from _list_exit_cases()
    yield from _list_refund_cases()
    yield from _list_handover_cases()


def _list_simplest_cases() -> Iterator[Case]:
    """Yield cases with one successful call."""
    scenario = Scenario("A first checkpoint without entries or claims is accepted", rules="B1.1")
    scenario.post()
    yield scenario.to_case()

    scenario = Scenario("One deposit becomes the first entry of the inbox", rules="B3.1")
    scenario.deposit(gwei=100)
    yield scenario.to_case()


def _change(value: Any) -> Any:
    """Return a slightly different integer or byte string."""
    return value + 1 if isinstance(value, int) else bytes([value[0] ^ 1]) + value[1:]


def _list_digest_cases() -> Iterator[Case]:
    """Yield cases that show what the signatures of a checkpoint cover."""
    for field in ("chain_id", "address"):
        scenario = Scenario(f"A checkpoint that was signed for another {field} is rejected", rules="B1.1")
        other_value = _change(getattr(scenario.contract, field))
        other_contract = replace(scenario.contract, **{field: other_value})
        scenario.post(digest=hash_checkpoint(other_contract, scenario.make_checkpoint()), refused="wrong signature")
        scenario.post()
        yield scenario.to_case()

    scenario = Scenario("The signatures cover every field of a checkpoint", rules="B1.1")
    scenario.deposit(gwei=100)
    checkpoint = scenario.make_checkpoint(CLAIMS)
    for field, value in checkpoint._asdict().items():
        signed = checkpoint._replace(**{field: _change(value)})
        scenario.post(checkpoint, digest=hash_checkpoint(scenario.contract, signed), refused="wrong signature")
    scenario.post(checkpoint)
    yield scenario.to_case()


def _list_checkpoint_cases() -> Iterator[Case]:
    """Yield cases in which a checkpoint must agree with its predecessor and with the inbox."""
    scenario = Scenario("Checkpoints are accepted only in order of epoch", rules="B2.1")
    scenario.anchor(epoch=1, refused="wrong epoch")
    scenario.anchor(epoch=0)
    scenario.anchor(epoch=0, refused="wrong epoch")
    scenario.anchor(epoch=2, refused="wrong epoch")
    scenario.anchor(epoch=1)
    yield scenario.to_case()

    scenario = Scenario("The height must rise", rules="B2.2")
    scenario.anchor(height=10)
    scenario.anchor(height=9, refused="stale height")
    scenario.anchor(height=10, refused="stale height")
    scenario.anchor(height=11)
    yield scenario.to_case()

    scenario = Scenario("The inbox count may stay but not fall", rules="B2.2")
    scenario.force()
    scenario.force()
    scenario.anchor(count=2)
    scenario.anchor(count=1, refused="stale inbox count")
    scenario.anchor(count=2)
    yield scenario.to_case()

    scenario = Scenario("The inbox hash must be the contract's own at that count", rules="B2.3")
    scenario.anchor(inbox_count=1, refused="unknown inbox count")
    scenario.force()
    scenario.force()
    scenario.anchor(inbox_count=1, refused="wrong inbox hash")
    scenario.anchor(inbox_hash=fill(7), refused="wrong inbox hash")
    scenario.anchor(count=1)
    yield scenario.to_case()

    scenario = Scenario("The total must be the sum of the covered deposits", rules="B2.4")
    scenario.deposit(gwei=100)
    scenario.force()
    scenario.deposit(gwei=20)
    scenario.deposit(gwei=3)
    # The first three entries deposit 120 gwei, and all four deposit 123.
    for total in (119, 121, 123):
        scenario.anchor(count=3, ether_total=total, refused="wrong total")
    scenario.anchor()
    yield scenario.to_case()

    scenario = Scenario("Each checkpoint names the committee that signs the next", rules="B2.5")
    following = Committee("w")
    scenario.post(committee=following, refused="wrong committee")
    scenario.anchor(next_committee_hash=following.hash)
    scenario.post(refused="wrong committee")
    scenario.post(committee=following)
    yield scenario.to_case()

    scenario = Scenario("The committee's hash covers the powers", rules="B2.5")
    scenario.post(signers=[0], committee=Committee("v", powers=(9, 1, 1, 1)), refused="wrong committee")
    yield scenario.to_case()


def _list_quorum_cases() -> Iterator[Case]:
    """Yield cases with too few signers, or with signatures that are not theirs."""

    def case(name: str, *, powers: list[int], too_few: list[int], enough: list[int]) -> Case:
        scenario = Scenario(name, rules="B2.6", powers=powers)
        scenario.post(signers=too_few, refused="no quorum")
        scenario.post(signers=enough)
        return scenario.to_case()

    yield case("Two of four signers are no quorum", powers=[1, 1, 1, 1], too_few=[0, 3], enough=[1, 2, 3])
    yield case("Exactly two thirds of the power are no quorum", powers=[1, 1, 1], too_few=[0, 1], enough=[0, 1, 2])
    yield case(
        "Most signers with too little power are no quorum", powers=[1, 1, 1, 4], too_few=[0, 1, 2], enough=[0, 3]
    )
    yield case("No signers are no quorum", powers=[1], too_few=[], enough=[0])

    signers = (0, 1, 3)
    for index, position in name_positions(3).items():
        scenario = Scenario(f"A checkpoint whose {position} signature is by another member is rejected", rules="B2.6")
        scenario.post(signers=signers, keys=put(signers, [index], 2), refused="wrong signature")
        yield scenario.to_case()

    scenario = Scenario("Repeated or reordered signatures are rejected", rules="B2.6")
    scenario.post(signers=signers, keys=(0, 0, 0), refused="wrong signature")
    scenario.post(signers=signers, keys=(1, 0, 3), refused="wrong signature")
    yield scenario.to_case()

    scenario = Scenario("The bitmap must name members, each with one signature", rules="B2.6")
    scenario.post(signers=(*signers, 4), keys=signers, refused="unknown signer")
    scenario.post(signers=signers, keys=(0, 1), refused="wrong number of signatures")
    scenario.post(signers=signers, keys=(*signers, 2), refused="wrong number of signatures")
    yield scenario.to_case()


def _list_entry_cases() -> Iterator[Case]:
    """Yield cases at the limits of deposits and forced items."""
    scenario = Scenario(
        "A deposit must be positive and keep the sum within 62 bits", rules="l1-contract#inbox-entries-and-fees.1"
    )
    scenario.deposit(gwei=0, refused="empty deposit")
    scenario.deposit(gwei=MAX_SUPPLY - 5)
    scenario.deposit(gwei=6, refused="supply overflow")
    scenario.deposit(gwei=5)
    yield scenario.to_case()

    scenario = Scenario(
        "A forced item has 1 to 4,096 bytes",
        rules="l1-contract#inbox-entries-and-fees.2 l1-contract#inbox-entries-and-fees.3",
    )
    scenario.force(size=0, refused="wrong item size")
    scenario.force(size=4_097, refused="wrong item size")
    scenario.force(size=4_096)
    scenario.force(size=1)
    yield scenario.to_case()


def _list_fee_cases() -> Iterator[Case]:
    """Yield cases that show what an inbox entry costs, and who earns its fee."""
    rule = "l1-contract#inbox-entries-and-fees.3"
    ether = 10**18
    scenario = Scenario("A deposit pays for one unit, and excess value is returned", rules=rule)
    scenario.deposit(gwei=5, wei=5 * GWEI + BASE_PRICE_WEI - 1, refused="too little value")
    scenario.deposit(gwei=5)
    scenario.deposit(gwei=5, wei=ether)
    yield scenario.to_case()

    scenario = Scenario("A forced item pays for 16 units and one more per 32 bytes", rules=rule)
    scenario.force(wei=16 * BASE_PRICE_WEI - 1, refused="too little value")
    scenario.force(wei=16 * BASE_PRICE_WEI)
    scenario.force(size=31)
    scenario.force(size=32)
    yield scenario.to_case()

    scenario = Scenario("The price doubles with every 256 units of excess", rules=rule)
    scenario.force(count=15)
    scenario.deposit(gwei=1, count=16)
    scenario.deposit(gwei=1, refused="too little value")
    scenario.deposit(gwei=1, wei=ether)
    scenario.force(count=15)
    scenario.deposit(gwei=1, wei=ether, count=15)
    scenario.force()
    scenario.deposit(gwei=1, wei=ether)
    yield scenario.to_case()

    scenario = Scenario("The excess shrinks by one unit per second, down to zero", rules=rule)
    # These items add 17 * 16 = 272 units, so the excess falls below 256 after 17 seconds.
    scenario.force(count=17)
    scenario.wait(seconds=16)
    scenario.deposit(gwei=1, refused="too little value")
    scenario.wait(seconds=1)
    scenario.deposit(gwei=1)
    scenario.deposit(gwei=1, refused="too little value")
    scenario.wait(seconds=900)
    scenario.force(count=16)
    scenario.force()
    yield scenario.to_case()

    scenario = Scenario(
        "A checkpoint earns half of the fees of the entries that it is the first to cover",
        rules="l1-contract#inbox-entries-and-fees.4",
    )
    scenario.deposit(gwei=5)
    scenario.force()
    scenario.deposit(gwei=1)
    scenario.anchor(count=2)
    scenario.anchor()
    scenario.anchor()
    yield scenario.to_case()


def _list_claim_proof_cases() -> Iterator[Case]:
    """Yield cases in which a withdrawal must lead to the anchored root and total."""
    scenario = Scenario("Anyone can have withdrawals paid, each recorded by id and payee", rules="B6.1 B6.2 B6.5")
    scenario.fund(CLAIMS)
    for index in (0, 1, 2):
        scenario.claim("withdraw", CLAIMS, index=index)
    yield scenario.to_case()

    scenario = Scenario("A claim with any altered field is rejected", rules="B6.1")
    scenario.fund(CLAIMS)
    scenario.claim("withdraw", CLAIMS, index=3, kind=ClaimKind.WITHDRAWAL, refused="wrong root")
    for field in ("id", "payee", "amount"):
        changes = {field: _change(getattr(CLAIMS[0], field))}
        scenario.claim("withdraw", CLAIMS, index=0, refused="wrong root", **changes)
    yield scenario.to_case()

    leaf = Leaf(*astuple(CLAIMS[2]))
    path = ClaimProof.build(CLAIMS, 2).path
    for index, position in name_positions(3).items():
        scenario = Scenario(f"A path whose {position} step is altered is rejected", rules="B6.1")
        scenario.fund(CLAIMS)
        step = path[index]
        for altered in (
            step._replace(digest=fill(7)),
            step._replace(total=step.total + 1),
            step._replace(is_left=not step.is_left),
        ):
            scenario.call("withdraw", leaf, put(path, [index], altered), refused="wrong root")
        yield scenario.to_case()

    scenario = Scenario("A path that leads to the root with another total is rejected", rules="B6.1")
    scenario.deposit(gwei=100)
    scenario.anchor(CLAIMS[:3])
    scenario.claim("withdraw", CLAIMS[:3], index=0, refused="wrong sum")
    yield scenario.to_case()

    scenario = Scenario("A path whose sum wraps around to the total is rejected", rules="B6.1")
    lower = Sibling(fill(7), total=2**127, is_left=False)
    upper = Sibling(fill(8), total=2**127 + 100 - leaf.amount, is_left=False)
    left = compute_root(leaf, (lower,))
    root = sha256(b"\1" + left.digest + left.sum.to_bytes(16) + upper.digest + upper.total.to_bytes(16)).digest()
    scenario.deposit(gwei=100)
    scenario.anchor(ether_root=root)
    scenario.call("withdraw", leaf, (lower, upper), refused="sum overflow")
    yield scenario.to_case()


def _list_payment_cases() -> Iterator[Case]:
    """Yield cases that limit how much of a proven claim is paid."""
    grown = (replace(CLAIMS[0], amount=35), replace(CLAIMS[1], amount=5), replace(CLAIMS[3], amount=60))
    scenario = Scenario("A claim is paid only as far as it has grown", rules="B6.2")
    scenario.fund(CLAIMS)
    scenario.claim("withdraw", CLAIMS, index=0)
    scenario.claim("withdraw", CLAIMS, index=0, refused="already paid")
    scenario.claim("withdraw", CLAIMS, index=1)
    scenario.anchor(grown)
    scenario.claim("withdraw", grown, index=0)
    scenario.claim("withdraw", grown, index=1, refused="already paid")
    yield scenario.to_case()

    scenario = Scenario("A withdrawal of an earlier checkpoint is rejected", rules="B6.1")
    scenario.fund(CLAIMS)
    scenario.anchor(grown)
    scenario.claim("withdraw", CLAIMS, index=0, refused="wrong root")
    yield scenario.to_case()

    scenario = Scenario("A payee that repeats the call while it is being paid gets the amount once", rules="B6.3")
    scenario.fund(CLAIMS)
    proof = ClaimProof.build(CLAIMS, 2)
    scenario.call("withdraw", astuple(proof.claim), proof.path, reenters=BOB)
    yield scenario.to_case()

    scenario = Scenario("A false tree cannot reach the deposits that wait", rules="B6.4")
    excessive = (replace(CLAIMS[0], id=fill(8), amount=91), replace(CLAIMS[3], amount=9))
    exact = (replace(CLAIMS[0], id=fill(8), amount=90), replace(CLAIMS[3], amount=10))
    scenario.fund(CLAIMS)
    scenario.claim("withdraw", CLAIMS, index=0)
    scenario.deposit(gwei=500)
    scenario.anchor(excessive, count=1)
    scenario.claim("withdraw", excessive, index=0, refused="insolvent")
    scenario.anchor(exact, count=1)
    scenario.claim("withdraw", exact, index=0)
    yield scenario.to_case()

    scenario = Scenario("Before the freeze, only withdrawals are paid and nobody can exit", rules="B6.5 B10.1")
    scenario.fund(CLAIMS)
    for index in (3, 4, 5):
        scenario.claim("withdraw", CLAIMS, index=index, refused="not a withdrawal")
    scenario.claim("exit", CLAIMS, index=3, refused="not frozen")
    scenario.claim("exit", CLAIMS, index=0, refused="not frozen")
    yield scenario.to_case()


def _list_freeze_cases() -> Iterator[Case]:
    """Yield cases that show when the contract can be frozen, and what it then refuses."""
    scenario = Scenario("The oldest waiting entry starts the freeze delay", rules="B9.1 B9.2")
    scenario.wait(2 * FREEZE_DELAY)
    scenario.call("freeze", refused="too early")
    scenario.deposit(gwei=5)
    scenario.wait(FREEZE_DELAY - 1)
    scenario.deposit(gwei=5)
    scenario.call("freeze", refused="too early")
    scenario.wait(seconds=1)
    scenario.call("freeze", sender=BOB)
    yield scenario.to_case()

    scenario = Scenario("A checkpoint that covers all entries starts the delay with its own", rules="B9.1 B9.2")
    scenario.deposit(gwei=5)
    scenario.wait(FREEZE_DELAY)
    scenario.anchor()
    scenario.call("freeze", refused="too early")
    scenario.wait(FREEZE_DELAY - 1)
    scenario.call("freeze", refused="too early")
    scenario.wait(seconds=1)
    scenario.call("freeze")
    yield scenario.to_case()

    scenario = Scenario("Checkpoints that ignore an entry do not postpone the freeze", rules="B9.2")
    scenario.force()
    scenario.wait(FREEZE_DELAY - 1)
    scenario.anchor(count=0)
    scenario.wait(seconds=1)
    scenario.anchor(count=0)
    scenario.call("freeze")
    yield scenario.to_case()

    scenario = Scenario("A frozen contract accepts no entry and no checkpoint", rules="B9.3")
    scenario.fund(CLAIMS)
    scenario.freeze()
    scenario.wait(seconds=10**8)
    scenario.deposit(gwei=5, refused="frozen")
    scenario.force(refused="frozen")
    scenario.anchor(refused="frozen")
    scenario.call("freeze", refused="frozen")
    yield scenario.to_case()


def _list_exit_cases() -> Iterator[Case]:
    """Yield cases in which a frozen contract pays claims."""
    scenario = Scenario("After the freeze, every kind of claim is paid once", rules="B10.1 B6.2")
    scenario.fund(CLAIMS)
    scenario.claim("withdraw", CLAIMS, index=0)
    scenario.freeze()
    scenario.claim("exit", CLAIMS, index=0, refused="already paid")
    scenario.claim("withdraw", CLAIMS, index=1)
    for index in (2, 3, 4, 5):
        scenario.claim("exit", CLAIMS, index=index)
    yield scenario.to_case()

    scenario = Scenario("Only the claims of the last checkpoint can exit", rules="B10.2")
    last_claims = (replace(CLAIMS[3], payee=BOB, amount=100),)
    scenario.fund(CLAIMS)
    scenario.anchor(last_claims)
    scenario.freeze()
    scenario.claim("exit", CLAIMS, index=3, refused="wrong root")
    scenario.claim("exit", last_claims, index=0)
    yield scenario.to_case()


def _list_refund_cases() -> Iterator[Case]:
    """Yield cases in which a frozen contract returns the deposits that no checkpoint covers."""
    scenario = Scenario("After the freeze, a waiting deposit is refunded once", rules="B10.3")
    scenario.fund(CLAIMS)
    scenario.deposit(gwei=7)
    scenario.deposit(gwei=8, sender=BOB)
    scenario.refund(index=2, refused="not frozen")
    scenario.freeze()
    scenario.refund(index=3)
    scenario.refund(index=2)
    scenario.refund(index=2, refused="already refunded")
    yield scenario.to_case()

    scenario = Scenario("A sender that repeats the call while it is being refunded gets the amount once", rules="B10.3")
    scenario.fund(CLAIMS)
    scenario.deposit(gwei=7)
    scenario.freeze()
    scenario.refund(index=2, reenters=ALICE)
    yield scenario.to_case()

    scenario = Scenario("No other entry is refunded", rules="B10.4")
    scenario.fund(CLAIMS)
    scenario.force(size=44)
    scenario.deposit(gwei=7)
    scenario.freeze()
    scenario.refund(index=0, refused="not waiting")
    for index in (1, 2, 4):
        scenario.refund(index, refused="not a deposit")
    deposit = scenario.contract.entries[3]
    scenario.call("refund", 3, deposit.replace(ALICE, BOB), refused="wrong entry")
    scenario.call("refund", 3, deposit[:-1] + b"\x09", refused="wrong entry")
    for wrong_index in (2, 5):
        scenario.call("refund", wrong_index, deposit, refused="wrong entry")
    yield scenario.to_case()


def _list_handover_cases() -> Iterator[Case]:
    """Yield cases in which a committee hands the contract to a successor network."""
    successor = Committee("w")
    scenario = Scenario("A handover needs a quorum of the expected committee", rules="U5.1")
    scenario.fund(CLAIMS)
    scenario.hand_over(successor, signers=(0, 1), refused="no quorum")
    scenario.hand_over(successor, committee=successor, refused="wrong committee")
    yield scenario.to_case()

    scenario = Scenario("Approvals for another chain, contract, epoch, network or committee are rejected", rules="U5.1")
    scenario.fund(CLAIMS)
    contract = scenario.contract
    network = fill(9)
    for digest in (
        hash_approval(replace(contract, chain_id=1), network, successor.hash),
        hash_approval(replace(contract, address=BOB), network, successor.hash),
        hash_approval(replace(contract, epochs=0), network, successor.hash),
        hash_approval(replace(contract, epochs=2), network, successor.hash),
        hash_approval(contract, fill(8), successor.hash),
        hash_approval(contract, network, fill(8)),
    ):
        scenario.hand_over(successor, digest=digest, refused="wrong signature")
    yield scenario.to_case()

    scenario = Scenario("A handover to the same committee or after the freeze is rejected", rules="U5.2")
    scenario.fund(CLAIMS)
    scenario.hand_over(scenario.committee, refused="same committee")
    scenario.freeze()
    scenario.hand_over(successor, refused="frozen")
    yield scenario.to_case()

    scenario = Scenario("After a handover the claims and the anchored height remain", rules="U5.1 U5.3")
    scenario.fund(CLAIMS)
    scenario.hand_over(successor)
    scenario.post(refused="wrong committee")
    scenario.claim("withdraw", CLAIMS, index=0)
    stale = scenario.make_checkpoint(height=scenario.contract.height)
    scenario.post(stale, committee=successor, refused="stale height")
    scenario.post(committee=successor)
    yield scenario.to_case()

    scenario = Scenario("A handover does not postpone the freeze", rules="U5.3")
    scenario.fund(CLAIMS)
    scenario.wait(FREEZE_DELAY - 1)
    scenario.hand_over(successor)
    scenario.wait(seconds=1)
    scenario.call("freeze")
    scenario.claim("exit", CLAIMS, index=3)
    yield scenario.to_case()
