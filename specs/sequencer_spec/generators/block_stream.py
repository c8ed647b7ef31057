"""Vectors for the block stream. Unless its name says otherwise, a faulty stream is properly linked and signed."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.block_stream import BlockMessage, list_final_blocks
from sequencer_spec.client_checks import Directory
from sequencer_spec.encoding import decode, encode, to_array
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.certificates import Draft, list_certificate_rows
from sequencer_spec.generators.samples import ALPHA, BETA, DATA, fill, make_bundle, make_leg, to_wire
from sequencer_spec.generators.variants import Rows, list_tamperings, name_positions, put
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.light_client import LightClient
from sequencer_spec.merkle import MerklePath, compute_root
from sequencer_spec.proofs import AbortedBundle, CommittedBundle, DataProof
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, ExecutionEntry, list_namespace_entries
from sequencer_spec.types.committee import make_committee
from sequencer_spec.types.directory import DirectoryEntry
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.item import list_leaves
from sequencer_spec.types.outcome import OutcomeLeaf, Status

GENESIS = replace(samples.GENESIS, rollups=tuple(map(samples.GENESIS.get_rollup, (ALPHA, BETA, DATA))))
FIRST_HEIGHT = 5
EMPTY_ROOT = compute_root([])
POST = make_leg(DATA, operations=(), entries=(b"entry",))
COMMITTED, ABORTED, LATE = (
    make_bundle(make_leg(), POST, network_id=GENESIS.network_id, sequence=number) for number in range(3)
)
STREAM = "rpc#block-stream"
FINALITY = "rpc#verifying-finality"


@samples.report_validity
def _follow(given: Json) -> Json:
    light = LightClient(samples.read_genesis(given))
    messages = [decode(from_hex(message), BlockMessage) for message in given["messages"]]
    directory = decode(from_hex(given["directory"]), Directory) if "directory" in given else ()
    blocks = list_final_blocks(light, given["namespace"], int(given["from"]), messages, directory)
    final = [
        {
            "height": str(message.commitment.height),
            "leaves": [*map(to_hex, message.leaves)],
            "published": [
                {"bundle_id": to_hex(bundle_id), "leg": index, "entries": [*map(to_hex, leg.entries)]}
                for bundle_id, index, leg in published
            ],
        }
        for message, published in blocks
    ]
    return {"final": final}


def _make_block(
    namespace: int, ordered: Sequence[Bundle] = (), decided: Sequence[Bundle] | None = None, genesis: Genesis = GENESIS
) -> BlockMessage:
    """Return an unlinked block that orders and decides these bundles. All except `ABORTED` commit."""
    leaves = list_leaves([(b"", samples.sign_bundle(bundle)) for bundle in ordered])
    entries = tuple(map(encode, list_namespace_entries(leaves)))
    outcomes = []
    bundles = []
    receipts = []
    for bundle in ordered if decided is None else decided:
        status = Status.ABORT if bundle is ABORTED else Status.COMMIT
        outcomes.append(OutcomeLeaf(bundle.id, status, "CONTENDED" if bundle is ABORTED else "", 1_000))
        receipts.append(encode((bundle.id, 1, status, ())))
        committed = replace(CommittedBundle(*to_array(bundle)[1:]), legs=(bundle.legs[0].digest, POST))
        bundles.append(AbortedBundle(bundle.id, (1,)) if bundle is ABORTED else committed)
    outcomes.sort()
    entry = ExecutionEntry(DATA, 0, fill(0), compute_root(receipts))
    names = (genesis.hash, 0, FIRST_HEIGHT, fill(1), genesis.time_ms, fill(2), genesis.committee.digest)
    roots = (compute_root(leaves) for leaves in (entries, (), [*map(encode, outcomes)], [encode(entry)]))
    data = DataProof(entry, MerklePath(0, 1, ()), tuple(bundles)) if namespace == DATA else None
    own = tuple(leaves.get(namespace, ()))
    return BlockMessage(Commitment(*names, *roots), None, entries, own, tuple(outcomes), (), data)


def _sign(block: BlockMessage, draft: Draft | None = None, genesis: Genesis = GENESIS, **changes: Any) -> BlockMessage:
    """Return the block with a certificate. The changes are to what the certificate names and its signatures cover."""
    commitment = block.commitment
    draft = draft or Draft()
    subject: dict[str, Any] = {
        "epoch": commitment.epoch,
        "height": commitment.height,
        "digest": commitment.digest,
    } | changes
    epoch, height, digest = subject.values()
    signatures = draft.sign(genesis.hash, epoch, SignatureKind.COMMITMENT, height, digest)
    return replace(block, certificate=CommitmentCertificate(epoch, height, digest, draft.bitmap, signatures))


def _link(blocks: Sequence[BlockMessage], faulty: int | None = None, **changes: Any) -> tuple[BlockMessage, ...]:
    """Chain the blocks and sign the last. The commitment at index `faulty` gets the changes."""
    linked: list[BlockMessage] = []
    for index, block in enumerate(blocks):
        commitment = block.commitment
        if linked:
            parent = linked[-1].commitment
            commitment = replace(commitment, height=parent.height + 1, parent=parent.digest)
        linked.append(replace(block, commitment=replace(commitment, **changes) if index == faulty else commitment))
    return (*linked[:-1], _sign(linked[-1]))


def _give(messages: Sequence[object], namespace: int = ALPHA, genesis: Genesis = GENESIS) -> Json:
    start = {"genesis": to_wire(genesis), "namespace": namespace, "from": str(FIRST_HEIGHT)}
    return start | {"messages": [*map(to_wire, messages)]}


def _list_position_rows() -> Rows:
    """Put each fault in the first, a middle and the last message."""
    blocks = [_make_block(ALPHA, [ABORTED])] * 4
    rows = []
    good = _link(blocks)
    data = _link([_make_block(DATA)] * 4)
    posts = _link([_make_block(DATA, decided=[COMMITTED])] * 4)
    for i, position in name_positions(4).items():
        block = good[i]
        subject = f"A stream whose {position} block"
        changes: dict[str, Any] = {"genesis_hash": fill(9), "validators_hash": fill(9), "height": FIRST_HEIGHT + i + 1}
        for field, value in changes.items():
            rows.append((f"{subject} has another {field}", f"{FINALITY}.2", _give(_link(blocks, i, **{field: value}))))
        hidden = replace(block, entries=block.entries[::2], leaves=())
        forged = replace(block, outcomes=(OutcomeLeaf(ABORTED.id, Status.COMMIT, "", 1_000),))
        for text, rules, false in (
            ("omits the rollup's entry and leaves", f"{FINALITY}.4 {STREAM}.1", hidden),
            ("omits the rollup's leaves", f"{STREAM}.2", replace(block, leaves=())),
            ("turns an abort into a commit", f"{FINALITY}.5 {STREAM}.1", forged),
        ):
            rows.append((f"{subject} {text}", rules, _give(put(good, [i], false))))
        lacking = put(data, [i], replace(data[i], data=None))
        rows.append((f"{subject} has no entries and lacks its data proof", "A23.2", _give(lacking, DATA)))
        censored = put(posts, [i], replace(posts[i], data=data[i].data))
        rows.append((f"{subject} has the data proof of an empty block", "A23.2", _give(censored, DATA)))
    for i, position in name_positions(3).items():
        broken = _give(_link(blocks, i + 1, parent=fill(9)))
        rows.append((f"A stream whose {position} link names another parent", f"{FINALITY}.3", broken))
    return rows


def _give_registered(first_proof: int) -> Json:
    """Return three blocks with data proofs from this index on, for a data rollup that starts at the second block."""
    genesis = replace(GENESIS, rollups=GENESIS.rollups[:-1])
    directory = (*map(DirectoryEntry, genesis.rollups), DirectoryEntry(GENESIS.rollups[-1], b"", FIRST_HEIGHT + 1))
    block = _make_block(DATA, genesis=genesis)
    *earlier, last = _link([replace(block, data=None) if i < first_proof else block for i in range(3)])
    return _give([*earlier, _sign(last, genesis=genesis)], DATA, genesis) | {"directory": to_wire(directory)}


def _list_cases() -> list[Case]:
    def certify(draft: Draft) -> Json:
        genesis = draft.set_committee(samples.SMALL_GENESIS)
        return _give([_sign(_make_block(ALPHA, genesis=genesis), draft, genesis)], ALPHA, genesis)

    def with_fields(*fields: object) -> Json:
        signed = _sign(empty, digest=hash_tagged(Tag.COMMITMENT, encode(fields)))
        return _give([put(signed, [0], fields)])

    everything = [COMMITTED, ABORTED, LATE]
    empty = _make_block(ALPHA)
    full = _sign(_make_block(ALPHA, everything))
    first, second, third = _link([_make_block(ALPHA, [COMMITTED]), empty, empty])
    ordering = _make_block(DATA, [COMMITTED, COMMITTED, ABORTED, LATE], [COMMITTED, ABORTED])
    publishing = _link([ordering, _make_block(DATA), _make_block(DATA, decided=[LATE])])
    later = {"epoch": 1, "validators_hash": make_committee(GENESIS.hash, 1, GENESIS.committee.validators).digest}
    valid, invalid = list_certificate_rows("A block with a certificate", f"{FINALITY}.8", f"{FINALITY}.9", certify)
    valid += [
        ("A block with three legs on the rollup", STREAM, _give([full])),
        ("A block with all its envelopes", STREAM, _give([_sign(_make_block(0, everything))], 0)),
        ("A block without legs on the rollup", STREAM, _give([_sign(_make_block(BETA, everything))], BETA)),
        ("A stream in which one certificate covers three blocks", FINALITY, _give([first, second, third])),
        ("A stream whose last block is not final yet", FINALITY, _give([first, _sign(second), put(third, [1], None)])),
        ("A stream that enters epoch 1", f"{FINALITY}.2", _give(_link([empty, empty], 1, **later))),
        ("A data stream with a duplicate, an abort and a late commit", "A23.3", _give(publishing, DATA)),
        ("A data stream without a data proof before the rollup's first height", "A23.2", _give_registered(1)),
    ]
    invalid += [
        ("A data stream without a data proof at the rollup's first height", "A23.2", _give_registered(2)),
        ("A commitment with twelve fields", f"{FINALITY}.1", with_fields(*to_array(empty.commitment)[:-1])),
        ("A commitment with fourteen fields", f"{FINALITY}.1", with_fields(*to_array(empty.commitment), fill(0))),
        ("A certificate of another commitment", f"{FINALITY}.6", _give([_sign(empty, digest=fill(9))])),
        ("A certificate of another height", f"{FINALITY}.9", _give([_sign(empty, height=FIRST_HEIGHT + 1)])),
        ("A certificate of another epoch than its block's", f"{FINALITY}.9", _give([_sign(empty, epoch=1)])),
        ("A block with leaves but no entry for the rollup", f"{STREAM}.2", _give([full], BETA)),
        (
            "A block that follows a certified one but names another parent",
            f"{FINALITY}.3",
            _give([_sign(first), _link([first, second], 1, parent=fill(9))[1]]),
        ),
        *_list_position_rows(),
    ]
    tampered = list_tamperings("A block", STREAM, full, "BlockMessage.commitment", "BlockMessage.certificate")
    invalid += [(subject, rules, _give([block])) for subject, rules, block in tampered]
    return samples.list_validity_cases(_follow, lambda given: given, valid, invalid)


HANDLERS = [
    Handler(
        "block_stream",
        """Check the messages of a block stream in order (rpc.md, "Block stream" and "Verifying finality").
        Input: {genesis (encoded), namespace, from (the first height, decimal), messages (each encoded)}.
        Some inputs also have an encoded `directory`, which the client has already verified (A50).
        The genesis defines the committees of epochs 0 and 1 (E1).
        Output: {valid: false} if any message is false, or else {valid: true, final}, which has one element for each
        block that a certificate covers: {height (decimal), leaves, published}. `published` is as in data_proof, and is
        empty unless the namespace is a data rollup.""",
        _follow,
        _list_cases,
    )
]
