"""Cases that fill the tables of attestation and replication (ordering.md, "Bounds")."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from sequencer_spec.evidence import InvalidBatch
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.consensus.steps import make_first_hello
from sequencer_spec.generators.execution.scenario import leg, op, put
from sequencer_spec.generators.replication.members import send_shares
from sequencer_spec.generators.replication.network import PEERS, Network
from sequencer_spec.generators.replication.rollups import ALPHA, OWN, STEP_MS, RollupScenario
from sequencer_spec.generators.replication.scenario import Rows, Scenario, start_follower, start_member
from sequencer_spec.generators.samples import BOB, get_seed, to_wire
from sequencer_spec.peer_messages import (
    BlockShares,
    DecryptionShares,
    EvidenceMessage,
    GetBatches,
    GetEpochChanges,
    SyncResponse,
)
from sequencer_spec.types.attestation import BundleVerdict
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.encryption import ValidatorShares

RULE = "I11.1"


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (
        _hold_votes,
        _verify_votes,
        _submit,
        _certify,
        _hold_shares,
        _sync_shares,
        _defer,
        _check_batches,
        _store_invalid_batches,
        _serve,
    ):
        yield from group()


def _flood(s: RollupScenario, verdict: BundleVerdict, count: int, outputs: int = 0) -> RollupScenario:
    """Deliver `count` revisions of seat 1 with other verdicts on the same bundle."""
    signed = s.make_list(verdict)
    seat = {"rollup": OWN, "seat": 1, "secret_key": to_hex(get_seed("own-b"))}
    subject = {"height": signed.height, "part": signed.part, "bundle": to_hex(verdict.bundle_id)}
    return s.step(flood=seat | subject | {"count": count, "outputs": outputs}, wait=STEP_MS)


def _hold_votes() -> Rows:
    s = RollupScenario("lane exceeded")
    bundle = s.add(put(OWN))
    block = s.extend()
    yes = s.predict(bundle)
    _flood(s, yes, count=17, outputs=1_023).deliver(block).expect_relayed()
    s.gossip(yes).expect_relayed(s.certify(yes))
    yield "Early votes stay within their bound, and a vote that follows its block counts", RULE, s


def _verify_votes() -> Rows:
    for name, rule, count, is_final in (
        ("A seat's 64th revision is taken", "A14.11", 63, False),
        ("A seat's 65th revision is taken only after a tick", "A14.13", 64, False),
        ("A missing final verdict is taken beyond the allowance", "A14.12", 64, True),
    ):
        s = RollupScenario("lane")
        if not is_final:
            s.add(put(OWN))
        bundle = s.add(put(OWN))
        yes = s.block().predict(bundle)
        signed = replace(s.make_list(yes), revision=count)
        _flood(s, yes, count).gossip(signed)
        if count == 64 and not is_final:
            s.expect_relayed().block().gossip(signed)
        yield name, rule, s.expect_relayed(s.certify(signed))


def _submit() -> Rows:
    n = Network()
    item = n.make_item()
    s = start_member(n, "lane responses exceeded").step(submit=[to_hex(item[:-64] + bytes(64))], repeat=2_048, wait=200)
    s.expect(responses=2_048, lane=[]).step(submit=[to_hex(item)], wait=200).expect_lane(item)
    yield "Forged submissions get their responses and leave the admission window free", "O5 O6", s


def _certify() -> Rows:
    n = Network()
    n.grow(65)
    votes = start_member(n, "exceeded")
    certificates = start_member(n, "exceeded")
    for height in range(1, 66):
        votes.receive(0, n.vote(0, height), merge=height < 65)
        certificates.receive(0, n.certify_height(height), merge=height < 65)
    yield "A signer's commitment votes for 65 heights are not all held", RULE, votes
    yield "The certificates of 65 unexecuted heights are not all held", RULE, certificates


def _hold_shares() -> Rows:
    n = Network()
    block = n.extend_encrypted()
    for subject, sizes, height in (
        ("63 messages", [97] * 63, 1),
        ("64 messages", [97] * 64, 0),
        ("256 KiB", [8_192] * 32, 0),
    ):
        s = start_member(n, "exceeded")
        for later, size in enumerate(sizes, 2):
            s.receive(0, DecryptionShares(0, later, bytes(size)), merge=True)
        send_shares(s, n, 1, 0, 1).finalize(block).expect(height=height)
        send_shares(s, n, 1, 0).expect(height=1)
        yield f"Early shares are {'held' if height else 'dropped'} after {subject} from their sender", RULE, s


def _sync_shares() -> Rows:
    n = Network()
    s = start_follower(n, "exceeded").respond(0, n.extend()).wait(500)
    for height in range(1, 67):
        response = SyncResponse((), None, 1, 1, None, BlockShares(height, (ValidatorShares(0, bytes(97)),)))
        s.receive(s.node.block_sync.last, response, wait=500, merge=height < 66)
    yield "Synced shares are held for at most 64 heights", RULE, s


def _defer() -> Rows:
    n = Network(retain_heights=4)
    request = GetEpochChanges(0)
    n.grow(4)
    offer, chunk = n.take_snapshot()

    def install() -> Scenario:
        s = start_member(n, "epoch_changes").reveal_history().hello((0, 1), finalized_height=4)
        return s.receive(PEERS, offer).receive(0, chunk, merge=True)

    s = install().receive([0] * 1_023 + [1, 2], request).expect("epoch_changes to 0 1")
    yield "Only 1,024 messages wait while a snapshot is being persisted", RULE, s
    s = install().receive([0] * 1_025, make_first_hello(n.genesis), merge=True).receive(1, request).expect()
    yield "Repeated HELLOs count among the messages that wait for a snapshot", RULE, s

    s = RollupScenario("epoch_changes")
    s.add(leg(ALPHA, op("send", OWN, "usd", BOB, 1)), within=0)
    s.extend()
    s.install_snapshot().step(rollup_state=to_wire(sorted(s.state.states[OWN].items())), merge=True)
    s.receive([0] * 1_023 + [1, 2], request).expect("epoch_changes to 0 1")
    yield "Only 1,024 messages wait while an executor's snapshot is being persisted", RULE, s


def _push(s: Scenario, lane: int, *contents: Sequence[bytes]) -> None:
    """Deliver the first batches of a lane."""
    n = s.network
    batches = list[Batch]()
    for items in contents:
        batches.append(n.make_batch(n.make_block(n.genesis.header, *batches).header, items, lane=lane))
        s.receive(lane, batches[-1], merge=True)


def _check_batches() -> Rows:
    s = RollupScenario("lane")
    bundle = s.add(put(OWN))
    junk = [b"x"] * 4_096
    yes = s.block().predict(bundle)
    _push(s, 2, *[junk] * 16)
    s.step(observe=["exceeded"]).gossip(yes).expect_relayed(s.certify(yes))
    yield "A lane full of junk neither overfills the checked batches nor holds up a certificate", RULE, s


def _store_invalid_batches() -> Rows:
    s = start_member(n := Network())
    for position in (1, 2):
        batch = n.make_batch(n.genesis.header, [b"item"], lane=1, position=position, payload_bytes=1)
        s.receive(0, EvidenceMessage(InvalidBatch(7, 5, batch.header, batch.signature, batch.payload)))
    yield "Only one invalid batch of a signer is stored", RULE, s.expect(evidence=None)


def _serve() -> Rows:
    s = start_member(n := Network(), "answers").finalize(block := n.extend(b"item"))
    s.receive(1, GetBatches(0, block.batches[0].digest, 1, 1)).expect(answers=1)
    yield "A request for batches gets one response", "I14.2", s

    s = start_member(n, "exceeded").receive([0] * 3_201, GetEpochChanges(0), at_once=True)
    yield "A peer's repeated requests do not all wait for the store", RULE, s
