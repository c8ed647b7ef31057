"""The node's commit rule, signing rules, timeout backoff, lane penalties and batch creation, each without a replica."""

from copy import deepcopy

from sequencer.ordering.consensus import voting_rules
from sequencer.ordering.consensus.block_tree import MAX_FINALIZED_HEADERS, MAX_UNFINALIZED_HEADERS
from sequencer.ordering.consensus.finality import Anchor, FinalityTracker, FinalizedHeader
from sequencer.ordering.consensus.timeouts import TimeoutBackoff, compute_view_timeout
from sequencer.ordering.consensus.view_record import ViewRecord
from sequencer.ordering.lanes.lanes import Lanes
from sequencer.ordering.lanes.reputation import LaneReputation
from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.chain.block import FLAG_CLOSING, BlockHeader
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.committee import Committee, Validator
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.host.effects import PersistBatch
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Cut, Digest, Instant, Tip
from sequencer.testing.conformance.handlers.replica.validator_steps import list_exceeded
from sequencer.testing.conformance.vectors import Json


def _make_committee(given: Json) -> Committee:
    return Committee(0, (Validator("", b"", 1),) * given["validators"], ZERO_DIGEST)


def _make_certificate(kind: VoteKind, view: int, digest: Digest) -> Certificate:
    """Return a certificate for a component that expects a verified one."""
    return Certificate(kind, 0, view, digest, b"\x01", (bytes(64),))


def _make_finalization(header: BlockHeader) -> Certificate:
    return _make_certificate(VoteKind.FINALIZE, header.view, header.digest)


def _run_finality(given: Json) -> Json:
    blocks = [
        BlockHeader(epoch=0, view=0, height=0, parent_view=0, parent_digest=ZERO_DIGEST, time_ms=0, flags=0, cut=())
    ]
    for number in range(1, given["last"] + 1):
        index, view = given.get("forks", {}).get(str(number), (number - 1, number))
        parent = blocks[index]
        flags = FLAG_CLOSING if number == given.get("closing") else 0
        blocks.append(
            BlockHeader(
                epoch=0,
                view=view,
                height=parent.height + 1,
                parent_view=parent.view,
                parent_digest=parent.digest,
                time_ms=number,
                flags=flags,
                cut=(),
            )
        )
    finalized = blocks[given.get("finalized", 0)]
    voted = tuple(blocks[name] for name in given.get("voted", ()))
    finalization = _make_finalization(finalized) if given.get("has_finalization") else None
    tracker = FinalityTracker(
        Anchor(blocks[given.get("head", 0)], finalized, finalization, voted), Parameters().retain_heights
    )
    results: list[Json] = []
    for step in given["steps"]:
        try:
            results.append(_perform_finality_step(tracker, blocks, step))
        except InvariantViolation:
            return [*results, "conflict"]
        if "watched" in given:
            results[-1]["holds"] = tracker.tree.get(blocks[given["watched"]].digest) is not None
    return results


def _perform_finality_step(tracker: FinalityTracker, blocks: list[BlockHeader], step: Json) -> Json:
    if "notarized" in step:
        tracker.tree.pin(blocks[step["notarized"]].digest)
    first, last = step.get("headers", (1, 0))
    for header in blocks[first : last + 1]:
        tracker.tree.add(header)
    first, last = step.get("finalizations", (1, 0))
    for header in blocks[first : last + 1]:
        tracker.advance(_make_finalization(header))
    if "synced" in step:
        tracker.extend_chain_to(FinalizedHeader(blocks[step["synced"]], _make_finalization(blocks[step["synced"]])))
    missing = None if tracker.is_chain_complete else tracker.extend_chain()
    digests = [header.digest for header in blocks]
    bounds = {
        "headers_unfinalized": (tracker.tree.sizes[0], MAX_UNFINALIZED_HEADERS),
        "headers_finalized": (tracker.tree.sizes[1], MAX_FINALIZED_HEADERS),
        "finalizations_waiting": (tracker.certificates_waiting, MAX_UNFINALIZED_HEADERS),
    }
    return {
        "finalized": digests.index(tracker.digest),
        "has_finalization": tracker.certificate is not None,
        "head": digests.index(tracker.tree.head.digest),
        "missing": None if missing is None else digests.index(missing),
        "is_complete": tracker.is_chain_complete,
        "delivered": len(tracker.output),
        "proven": sum(output.finalization is not None for output in tracker.output),
        "has_closing_proof": tracker.closing_proof is not None,
        "exceeded": list_exceeded(bounds),
    }


def _run_permissions(given: Json) -> Json:
    record = ViewRecord(given["view"])
    record.signed = {RecordKind[kind.upper()]: ZERO_DIGEST for kind, view in given["signed"] if view == record.view}
    if given["is_nullified"]:
        record.certificates[VoteKind.NULLIFY] = _make_certificate(VoteKind.NULLIFY, record.view, ZERO_DIGEST)
    logged_view = max((view for _, view in given["signed"]), default=0)
    views = given["current_view"], given["finalized_view"], logged_view
    allowed = {
        "proposal": voting_rules.may_propose(record, logged_view),
        "notarize": voting_rules.may_notarize(record, *views),
        "nullify": voting_rules.may_nullify(record, *views),
        "finalize": voting_rules.may_finalize(record, *views),
    }
    return {kind: allowed[kind] for kind in given["kinds"]}


def _run_backoff(given: Json) -> Json:
    committee = _make_committee(given)
    parameters = Parameters()
    backoff = TimeoutBackoff()
    results = []
    for count, nullified, latency_ms in given["finalizations"]:
        for _ in range(count):
            backoff.on_finalized(nullified, latency_ms or 0, committee, parameters)
        results.append(compute_view_timeout(1 + given["unfinalized"], 0, committee, parameters, backoff.exponent))
    return {"timeouts_ms": results}


def _run_penalties(given: Json) -> Json:
    reputation = LaneReputation(_make_committee(given))
    reached = 0
    results = []
    for height, peer in given["reports"]:
        for _ in range(reached, height):
            reputation.on_block()
        if peer is None:
            reputation.on_late(0)
        else:
            reputation.on_complaint(peer, 0)
        reached = height
        future = deepcopy(reputation)
        remaining = 0
        while not future.is_trusted(0):
            future.on_block()
            remaining += 1
        results.append(remaining)
    return {"remaining_blocks": results}


def _start_lanes(given: Json, cut: Cut, batches: list[Batch]) -> Lanes:
    top = Tip(len(batches), batches[-1].digest) if batches else None
    parameters = Parameters(**given["parameters"])
    signer = Ed25519Signer(bytes(32))
    lanes = Lanes(
        genesis_hash=ZERO_DIGEST,
        committee=_make_committee(given),
        parameters=parameters,
        own_index=0,
        signer=signer,
        verifier=verify_ed25519,
        cut=cut,
        own_top=top,
    )
    lanes.restore(batches[cut[0].position :])
    return lanes


def _run_batching(given: Json) -> Json:
    cut = (Tip(0, ZERO_DIGEST),) * given["validators"]
    now = Instant(0, 0)
    results = []
    batches: list[Batch] = []
    items: list[int] = []
    lanes = _start_lanes(given, cut, batches)
    for step in given["steps"]:
        now = Instant(step.get("time", now.mono_ms), 0)
        if "delivered" in step:
            cut = (Tip(step["delivered"], batches[step["delivered"] - 1].digest), *cut[1:])
            lanes.on_finalized(cut, now)
            lanes.on_delivered(cut)
        if "restart" in step:
            lanes = _start_lanes(given, cut, batches)
        assert lanes.own is not None
        lanes.own.is_paused = step.get("is_unconfirmed", False)
        # Like the mempool, this keeps what the lane refuses and offers it again.
        offered = (*items, *step.get("items", ()))
        items = [size for size in offered if not lanes.add_item(ZERO_DIGEST, bytes(size), now)]
        certificates = [bytes(size) for size in step.get("certificates", ())]
        lanes.add_relayed(certificates, now)
        lanes.on_timer(now)
        new = [effect.batch for effect in lanes.output.effects.drain() if isinstance(effect, PersistBatch)]
        batches += new
        results.append(
            {
                "batches": [sorted(map(len, decode_payload(batch.payload))) for batch in new],
                "accepted": len(lanes.output.batched_items.drain()) + len(certificates),
                "unfinalized": len(lanes.list_unfinalized(0)),
                "exceeded": list_exceeded(lanes.get_bounds(now.mono_ms)),
            }
        )
    return results


HANDLERS = {
    "batch_creation": _run_batching,
    "finalized_chain": _run_finality,
    "lane_penalties": _run_penalties,
    "signing_permissions": _run_permissions,
    "timeout_backoff": _run_backoff,
}
