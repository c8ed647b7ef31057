"""The node's thresholds, leaders, batch order, throttling, signed heights and commitment certifier (ordering.md)."""

from dataclasses import replace

from sequencer.api.encoding import to_hex
from sequencer.ordering.lanes.spam import THROTTLED_ADVANCE, SpamWindow
from sequencer.ordering.total_order import compute_batch_order
from sequencer.protocol.chain.batch import Batch, BatchHeader
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate, CommitmentVote, is_at_signed_height
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.committee import Committee, Validator
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import BanPeer, Broadcast, PersistVote
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.parameters import MAX_LANE_ADVANCE
from sequencer.protocol.results.executed import ExecutedBlock, NamespaceList
from sequencer.replica.certification.certifier import CommitmentCertifier
from sequencer.replica.pipeline import classify_items
from sequencer.testing.conformance.handlers.replica.validator_steps import read_message
from sequencer.testing.conformance.vectors import Json, from_hex


def _read_committee(given: Json) -> Committee:
    return Committee(0, tuple(Validator("", b"", power) for power in given["powers"]), from_hex(given.get("seed", "")))


def _read_header(given: Json, name: str) -> BlockHeader:
    return decode(from_hex(given[name]), BlockHeader, name)


def _run_thresholds(given: Json) -> Json:
    committee = _read_committee(given)
    signers = given["signers"]
    return {"is_quorum": committee.is_quorum(signers), "is_weak_quorum": committee.is_weak_quorum(signers)}


def _run_leaders(given: Json) -> Json:
    committee = _read_committee(given)
    leaders = [committee.get_leader(int(view)) for view in given["views"]]
    return {"leaders": leaders, "faulty_run": committee.max_faulty_leader_run}


def _run_order(given: Json) -> Json:
    header = _read_header(given, "header")
    parent = _read_header(given, "parent")
    lanes = [
        [
            Batch(
                BatchHeader(
                    epoch=0,
                    lane=lane,
                    position=position,
                    parent=ZERO_DIGEST,
                    payload_hash=ZERO_DIGEST,
                    payload_bytes=0,
                    item_count=0,
                ),
                bytes(64),
                b"",
            )
            for position in range(before.position + 1, tip.position + 1)
        ]
        for lane, (before, tip) in enumerate(zip(parent.cut, header.cut, strict=True))
    ]
    batches = compute_batch_order(from_hex(given["seed"]), header, lanes)
    return {"batches": [[batch.header.lane, batch.header.position] for batch in batches]}


def _run_signed_height(given: Json) -> Json:
    parent = _read_header(given, "parent")
    header = _read_header(given, "header")
    return {
        "is_signed_height": is_at_signed_height(parent, header, given["has_outcomes"], given["commitment_interval_ms"])
    }


def _run_throttling(given: Json) -> Json:
    start = given.get("epoch_start", 0)
    base = given.get("snapshot_height", start)
    window = SpamWindow(base, given["max_delivery_lag"], MAX_LANE_ADVANCE, given["lanes"], start)
    for height in range(base + 1, given["parent_height"] + 1):
        items = [item for item in given["items"] if item["height"] == height for _ in range(item["count"])]
        window.on_executed(classify_items([(item["lane"], 1) for item in items], _make_executed(height, items)))
    limits = window.get_limits(given["parent_height"])
    return {
        name: [lane for lane, limit in enumerate(lanes or ()) if limit == THROTTLED_ADVANCE]
        for name, lanes in (("throttled", limits.voting), ("throttled_by_leader", limits.proposing))
    }


def _make_executed(height: int, items: Json) -> ExecutedBlock:
    """Return a block with the given kinds and results of items. Throttling reads nothing else."""
    zero = ZERO_DIGEST
    results = tuple(
        ItemResult(index, zero, Status.INADMISSIBLE if item["rejection"] else Status.COMMIT, item["rejection"] or "", 0)
        for index, item in enumerate(items)
    )
    envelopes = NamespaceList(0, tuple(encode((item["kind"], zero)) for item in items))
    commitment = Commitment(
        genesis_hash=zero,
        epoch=0,
        height=height,
        block_digest=zero,
        time_ms=0,
        parent=zero,
        validators_hash=zero,
        batch_root=zero,
        pending_root=zero,
        outcome_root=zero,
        exec_root=zero,
    )
    return ExecutedBlock(
        header=BlockHeader(
            epoch=0, view=height, height=height, parent_view=0, parent_digest=zero, time_ms=0, flags=0, cut=()
        ),
        commitment=commitment,
        is_signed_height=False,
        results=results,
        outcomes=(),
        namespaces=(envelopes,),
        exec_entries=(),
    )


def _run_commitment_steps(given: Json) -> Json:
    genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    signer = Ed25519Signer(from_hex(given["secret_key"]))
    certifier = CommitmentCertifier(
        genesis_hash=genesis.hash,
        committee=genesis.committee,
        parameters=genesis.parameters,
        own_index=given["validator"],
        signer=signer,
        verifier=verify_ed25519,
        certificate=None,
        logged={},
    )
    logged = set()
    results = []
    for step in given["steps"]:
        votes = []
        banned = []
        try:
            _perform_commitment_step(certifier, genesis, step)
        except PeerError:
            banned.append(step["from"])
        for effect in certifier.output.effects.drain():
            match effect:
                case PersistVote(record):
                    logged.add(record)
                case Broadcast(CommitmentVote() as vote):
                    is_logged = VoteRecord(RecordKind.COMMITMENT, vote.epoch, vote.height, vote.digest) in logged
                    votes.append({"height": vote.height, "signature": to_hex(vote.signature), "is_logged": is_logged})
                case BanPeer(peer):
                    banned.append(peer)
                case _:
                    pass
        state = {"certified_height": certifier.certified_height, "is_halted": certifier.is_halted}
        results.append({"votes": votes, **state, "alarm": certifier.alarm is not None, "banned": banned})
    return results


def _perform_commitment_step(certifier: CommitmentCertifier, genesis: Genesis, step: Json) -> None:
    if "executed" in step:
        commitment = decode(from_hex(step["executed"]), Commitment, "executed")
        header = replace(genesis.header, height=commitment.height)
        certifier.on_executed(
            ExecutedBlock(
                header=header,
                commitment=commitment,
                is_signed_height=step["is_signed_height"],
                results=(),
                outcomes=(),
                namespaces=(),
                exec_entries=(),
            )
        )
        return
    match read_message(from_hex(step["message"])):
        case CommitmentVote() as vote:
            certifier.on_vote(step["from"], vote)
        case CommitmentCertificate() as certificate:
            certifier.on_certificate(certificate)
        case _:
            pass


HANDLERS = {
    "batch_order": _run_order,
    "signed_height": _run_signed_height,
    "commitment_steps": _run_commitment_steps,
    "lane_throttling": _run_throttling,
    "leader_schedule": _run_leaders,
    "thresholds": _run_thresholds,
}
