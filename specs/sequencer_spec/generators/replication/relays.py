"""Cases for the items that a leader adds to its block: executor certificates, inbox ranges and accusations."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import EvmTerms
from sequencer_spec.evidence import Equivocation
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.execution.scenario import DIFFER, leg, op, put
from sequencer_spec.generators.inbox import certify, checkpoint, deposit
from sequencer_spec.generators.obligations import containing
from sequencer_spec.generators.replication.members import read_l1
from sequencer_spec.generators.replication.network import ME
from sequencer_spec.generators.replication.rollups import ALPHA, OPTIMISTIC, OTHER, OWN, STEP_MS, RollupScenario
from sequencer_spec.generators.replication.scenario import ALL, Rows, Scenario
from sequencer_spec.generators.replication.steps import describe_item
from sequencer_spec.generators.samples import CAROL, fill, get_key, make_transaction, sign_as_sender
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.peer_messages import EvidenceMessage
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.attestation import (
    BundleVerdict,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
    combine_votes,
)
from sequencer_spec.types.genesis import RollupKind
from sequencer_spec.types.inbox import InboxBody, RangeVote, extend_hash
from sequencer_spec.types.staking import Accusation, ConsensusOffence


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (_count_votes, _combine_lists, _follow_chain, _relay_inbox, _accuse):
        yield from group()


def _start(is_final: bool = True, **options: Any) -> tuple[RollupScenario, BundleVerdict]:
    """Return a validator at height 1, and the verdict on a bundle whose assumption is or is not final."""
    s = RollupScenario("lane", **options)
    if not is_final:
        s.add(put(OWN))
    bundle = s.add(put(OWN))
    return s, s.block().predict(bundle)


def _count_votes() -> Rows:
    s, yes = _start()
    one, two = s.sign(yes)
    s.gossip(one, one, *s.sign(replace(yes, verdict=Verdict.NO, reason=DIFFER), 0)).block().expect_relayed()
    s.gossip(two).expect_relayed(s.certify(yes))
    yield "A threshold of equal votes gives one certificate", "A14.14", s
    for name, invalid in (
        ("a forged signature", replace(one, executor=0)),
        ("an unknown seat", replace(one, executor=3)),
        ("a rollup without executors", replace(one, attestation=HeartbeatAttestation(ALPHA, 1))),
    ):
        s = _start()[0].gossip(one, invalid, two).expect_relayed().gossip(two).expect_relayed(s.certify(yes))
        s.is_negative = True
        yield f"A vote with {name} ends its message", "A14.20", s

    s = RollupScenario("lane")
    s.add(put(OWN))
    yield (
        "Votes that arrive before their bundle count",
        "A14.14",
        s.gossip(one, one, two).expect_relayed().block().expect_relayed(s.certify(yes)),
    )

    s, yes = _start(own=OPTIMISTIC)
    s.add(leg(0, op("unbond", 10**8), signer=CAROL), within=0)
    s.block().gossip(*s.sign(yes, 0, 1)).expect_relayed().gossip(*s.sign(yes, 2)).expect_relayed(s.certify(yes))
    yield "The vote of an unbonded seat does not count", "A14.18 W5.3", s

    s, yes = _start(is_final=False)
    one, two = s.sign(yes)
    s.gossip(one, *s.sign(replace(yes, assumption=fill(9)), 1), two).block().expect_relayed()
    revised = replace(s.make_list(yes), revision=2)
    s.gossip(revised).expect_relayed(s.certify(revised))
    yield "A higher revision replaces the list of its seat", "A14.11", s

    s, yes = _start(is_final=False)
    one, two = s.sign(yes)
    s.gossip(*s.sign(replace(yes, assumption=fill(9)), 1), one, two).expect_relayed()
    yield "A replayed list does not replace a higher revision", "A14.13", s

    s, yes = _start()
    one, two = s.sign(yes)
    s.gossip(*s.sign(replace(yes, assumption=fill(9)), 1), one, two).expect_relayed(s.certify(yes))
    yield "A lower revision replaces a list if it has more missing final verdicts", "A14.12", s

    s, yes = _start(is_final=False)
    flood = [vote for byte in range(12) for vote in s.sign(replace(yes, assumption=fill(byte)), 0)]
    s.gossip(*s.sign(yes, 1), *flood, *flood[:2], *s.sign(yes, 2)).expect_relayed(s.certify(yes))
    yield "One executor's many revisions displace no other's list", "A14.11", s

    s, yes = _start(is_final=False)
    others = [replace(yes, assumption=fill(byte)) for byte in range(8)]
    s.block(yes).gossip(yes).expect_relayed().block(*others).expect_relayed(s.certify(yes))
    yield "A verdict that the log has evicted is added again", "A14.14 A14.18", s

    s, yes = _start()
    yield "A certificate that the log has is not added", "A14.18", s.gossip(yes).block(yes).block().expect_relayed()


def _start_with_two(key: str) -> tuple[RollupScenario, BundleVerdict, BundleVerdict]:
    """Return a validator and the verdicts on two bundles of one part. The second is final unless `key` is kv/a."""
    s = RollupScenario("lane")
    s.add(put(OWN, "kv/a"))
    first = s.add(put(OWN, "kv/a"))
    second = s.add(put(OWN, key))
    s.block()
    return s, s.predict(first), s.predict(second)


def _combine_lists() -> Rows:
    s, first, second = _start_with_two("kv/a")
    outdated = s.sign(s.make_list(first, replace(second, assumption=fill(9))), 1)
    one, two = s.sign(s.make_list(first, second))
    common = combine_votes([*outdated, two]).item_bytes
    s.gossip(*outdated, two).expect_relayed(common)
    s.block(common).gossip(one).expect_relayed(combine_votes([one, two]).select([second.bundle_id]).item_bytes)
    yield "A certificate has the missing verdicts that different lists have in common", "A14.11 A14.14", s

    for key, name in (("kv/a", "earlier"), ("kv/b", "final")):
        s, first, second = _start_with_two(key)
        votes = [*s.sign(first, 0), *s.sign(s.make_list(first, second), 1), *s.sign(second, 2)]
        s.gossip(*votes).expect_relayed(combine_votes(votes[1:] if name == "final" else votes[:2]).item_bytes)
        yield f"Of two verdicts with different signers, the {name} one is taken", "A14.14", s

    for name in ("a bundle of another part", "an unreferenced output"):
        s, first, second = _start_with_two("kv/a")
        wrong = replace(second, bundle_id=fill(9)) if "part" in name else replace(second, outputs=((0, "a", 1),))
        s.gossip(s.make_list(first, wrong)).expect_relayed()
        yield f"A list with {name} is ignored", "A14.10", s


def _follow_chain() -> Rows:
    s, yes = _start()
    s.gossip(yes).expect_lane().idle(3).expect_lane().expect_relayed(s.certify(yes))
    yield "A validator adds a certificate when it leads, although earlier leaders have omitted it", "A14.14", s

    s = RollupScenario("lane")
    bundle = s.add(put(OWN), put(OTHER))
    s.block()
    own, other = s.predict(bundle), s.predict(bundle, OTHER)
    s.gossip(own, other).expect_relayed(s.certify(own), s.certify(other))
    yield "A leader adds the verdicts of all rollups to one block", "A14.14", s

    s, yes = _start()
    s.gossip(yes).expect_relayed(s.certify(yes)).block().expect_relayed()
    yield "A leader does not repeat a certificate that waits in its own lane", "A14.17", s

    s, yes = _start(is_final=False)
    other = replace(yes, assumption=fill(9))
    s.gossip(other).expect_relayed(s.certify(other)).gossip(yes).expect_relayed(s.certify(yes))
    yield "A leader adds a revised verdict although its lane has the earlier one", "A14.14", s

    s, yes = _start(epoch_ms=3_000)
    s.gossip(yes).expect_relayed(s.certify(yes)).idle(3).expect_relayed(s.certify(yes))
    yield "A certificate that an epoch has left unordered is added again", "A14.14", s

    roots = {height: RootAttestation(OWN, height, 1, fill(height), fill(1)) for height in range(1, 6)}
    s = RollupScenario("lane").skip(3)
    s.gossip(roots[1], roots[3], roots[2]).expect_relayed(s.certify(roots[3]))
    yield "Only the latest roots are added", "A13.9", s
    s = RollupScenario("lane").skip(3)
    s.gossip(roots[4]).expect_relayed().block().expect_relayed(s.certify(roots[4]))
    yield "Roots wait until their height is executed", "A14.18", s

    for rollup, name in ((OWN, "its rollup"), (OTHER, "no other rollup")):
        s, yes = _start(epoch_ms=3_000)
        s.set_key(rollup, "new key")
        s.block().gossip(*s.sign(replace(yes, verdict=Verdict.NO, reason=DIFFER), 1), yes).idle(2).expect_relayed(
            *[s.certify(yes)] * (rollup != OWN)
        ).gossip(*s.sign(yes, 0, 1)).expect_relayed()
        s.gossip(yes).expect_relayed(*[s.certify(yes)] * (rollup == OWN))
        yield f"A new key voids the votes of {name}", "A52.3 A14.18", s.block(yes)

        s = RollupScenario("lane", epoch_ms=2_000)
        s.set_key(rollup, "new key")
        s.block().gossip(roots[1], roots[5]).idle(2).gossip(roots[1]).expect_relayed(
            *[s.certify(roots[1])] * (rollup == OWN)
        )
        yield f"A new key voids the latest roots of {name}", "A52.3 A13.9", s

    s, yes = _start()
    s.gossip(yes).extend(yes)
    bundle = s.install_snapshot().expect(height=2).add(put(OWN))
    yes = s.block().predict(bundle)
    yield (
        "After a snapshot, a validator adds the certificates of new bundles",
        "A14.14",
        s.gossip(yes).expect_relayed(s.certify(yes)),
    )

    unused = s.make_list(yes)
    s = RollupScenario("lane", epoch_ms=35_000)
    s.set_key(OWN, "new key")
    s.gossip(unused, *s.sign(roots[1], 1), HeartbeatAttestation(OTHER, 1)).skip(35).set_key(OTHER, "another key")
    s.skip(35)
    bundle = s.add(put(OWN))
    yes = s.block().predict(bundle)
    yield (
        "Votes that have been of no use for 64 heights do not hinder later ones",
        "A14.14",
        s.gossip(yes).expect_relayed(s.certify(yes)),
    )


def _vote_on_range(s: Scenario, entries: Sequence[bytes], *peers: int) -> Scenario:
    subject = len(entries), extend_hash(ZERO_DIGEST, entries)
    for peer in peers:
        s.receive(
            peer,
            RangeVote(0, *subject, s.network.sign_digest(peer, SignatureKind.INBOX_RANGE, *subject).signature),
            wait=STEP_MS,
        )
    return s


def _make_inbox_item(s: Scenario, entries: Sequence[bytes], start: int = 0) -> bytes:
    return certify(
        s.genesis.hash,
        InboxBody(0, start, extend_hash(ZERO_DIGEST, entries[:start]), tuple(entries[start:]), ()),
        ("v0", "v1", "v3"),
    )


def _start_inbox() -> tuple[RollupScenario, list[bytes]]:
    """Return a validator that has executed the first of some entries, which is a deposit."""
    evm = {"vm": "evm", "kind": RollupKind.EMBEDDED, "state": (), "executors": (), "chain_id": 901}
    first = deposit(OWN, make_transaction().sender, 10**9)
    s = RollupScenario("lane", evm, has_l1=True)
    return s.block(_make_inbox_item(s, [first])), [first, *(checkpoint(epoch, 1) for epoch in range(65))]


def _relay_inbox() -> Rows:
    s, entries = _start_inbox()
    _vote_on_range(read_l1(read_l1(s, entries[:4], 3), entries[:4]), entries[:3], 0)
    _vote_on_range(s.expect_relayed(), entries[:3], 1)
    item = _make_inbox_item(s, entries[:3], 1)
    _vote_on_range(s.expect_relayed(item), entries[:4], 0, 1)
    s.expect_relayed().block(item).expect_relayed(_make_inbox_item(s, entries[:4], 3))
    yield "An item joins the unexecuted ranges up to the last one with a quorum", "B4.1 B4.3", s

    for name in ("nothing happens", "the log has it", "an L1 block changes"):
        s, entries = _start_inbox()
        _vote_on_range(read_l1(s, entries[:3]), entries[:2], 0, 1)
        item = _make_inbox_item(s, entries[:2], 1)
        if "L1" in name:
            s.step(l1_changed=True)
            read_l1(s, entries[:3]).step(connect=2, merge=True)
            s.deliver(s.extend(), observe=["range_vote"]).expect().greet(2)
        s.block(*[item] * ("log" in name)).expect_relayed(*[item] * ("nothing" in name))
        yield (
            f"A leader {'adds' if 'nothing' in name else 'does not add'} a range if {name}",
            "B4 B7.2",
            s,
        )

    payment = encode((7, EvmTerms(0), [sign_as_sender(make_transaction()).raw]))
    for name, count, voters, lags in (
        ("31 ranges", 31, 2, False),
        ("32 ranges without a quorum", 32, 1, False),
        ("32 ranges", 32, 2, True),
        ("65 entries", 1, 2, True),
    ):
        s, entries = _start_inbox()
        read_l1(s, entries[: count + 1])
        if count == 1:
            s.step(
                l1=[
                    {
                        "first_index": 2,
                        "previous_hash": to_hex(extend_hash(ZERO_DIGEST, entries[:2])),
                        "entries": [*map(to_hex, entries[2:])],
                    }
                ]
            )
        _vote_on_range(s, entries[:2], *range(voters)).step(submit=[to_hex(payment)], wait=500).expect_lane(
            *[payment] * (not lags)
        )
        if lags:
            s.forbid("B4.12", lane=containing(describe_item(payment)))
            s.step(l1_changed=True, merge=True) if count == 1 else s.deliver(
                s.extend(_make_inbox_item(s, entries[:33], 1)), merge=True
            )
            s.deliver(s.extend(), merge=True).wait(500).expect_lane(payment)
        yield (
            f"With {name}, an Ethereum transaction {'waits until the lag ends' if lags else 'does not wait'}",
            "B4.12",
            s,
        )

    s, entries = _start_inbox()
    read_l1(s, entries[:3])
    s.extend(_make_inbox_item(s, entries[:2], 1))
    s.install_snapshot().step(connect=2, observe=["range_vote"]).expect("range_vote 0 3 * to 2")
    yield "After a snapshot, only the votes on ranges that it lacks are repeated", "B4.4", s


def _accuse() -> Rows:
    def accuse(s: Scenario, evidence: Equivocation) -> bytes:
        offence = ConsensusOffence(get_key(f"v{evidence.signer}"), 1, 0, 7, evidence.first, evidence.second)
        return Accusation(s.genesis.committee.validators[ME].account, offence).item_bytes

    for signer in ALL:
        s = RollupScenario("lane", epoch_ms=5_000)
        evidence = s.network.equivocate(signer)
        items = [accuse(s, evidence)] * (signer != ME)
        s.receive(0, EvidenceMessage(s.network.equivocate(ME, 8))).receive(0, EvidenceMessage(evidence), wait=STEP_MS)
        s.block().expect_relayed(*items).expect_relayed().idle(5).expect_relayed(*items)
        if items:
            s.require("K3.6", lane=containing(describe_item(items[0])))
        name = f"A leader accuses validator {signer} once in each epoch" if items else "A leader does not accuse itself"
        yield name, "K3.6", s

    s = RollupScenario("lane")
    evidence = s.network.equivocate(2)
    yield (
        "A slashed validator is not accused",
        "K3.6",
        s.block(accuse(s, evidence)).receive(0, EvidenceMessage(evidence)).expect_relayed(),
    )
