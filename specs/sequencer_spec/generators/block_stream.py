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
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.samples import ALPHA, BETA, DATA, fill, make_bundle, make_leg, to_wire
from sequencer_spec.generators.variants import list_tamperings, name_positions, put
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.light_client import LightClient
from sequencer_spec.merkle import MerklePath, compute_root
from sequencer_spec.proofs import AbortedBundle, CommittedBundle, DataProof
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, ExecutionEntry, list_namespace_entries
from sequencer_spec.types.committee import make_committee
from sequencer_spec.types.directory import DirectoryEntry
from sequencer_spec.types.extension import Extension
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
    commitment = Commitment(
        genesis_hash=genesis.hash,
        epoch=0,
        height=FIRST_HEIGHT,
        block_digest=fill(1),
        time_ms=genesis.time_ms,
        parent=fill(2),
        validators_hash=genesis.committee.digest,
        batch_root=compute_root(entries),
        pending_root=EMPTY_ROOT,
        outcome_root=compute_root([encode(outcome) for outcome in outcomes]),
        exec_root=compute_root([encode(entry)]),
    )
    data = DataProof(entry, MerklePath(0, 1, ()), tuple(bundles)) if namespace == DATA else None
    own = tuple(leaves.get(namespace, ()))
    return BlockMessage(commitment, None, entries, own, tuple(outcomes), (), data)


def _sign(block: BlockMessage, draft: Draft | None = None, genesis: Genesis = GENESIS, **changes: Any) -> BlockMessage:
    """Return the block with a certificate. The changes are to what the certificate names and its signatures cover."""
    commitment = block.commitment
    draft = draft or Draft()
    epoch = changes.get("epoch", commitment.epoch)
    height = changes.get("height", commitment.height)
    digest = changes.get("digest", commitment.digest)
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


def _add_position_examples(examples: Examples) -> None:
    """Put each fault in the first, a middle and the last message."""
    blocks = [_make_block(ALPHA, [ABORTED])] * 4
    good = _link(blocks)
    without_posts = _link([_make_block(DATA)] * 4)
    with_posts = _link([_make_block(DATA, decided=[COMMITTED])] * 4)
    false_commit = OutcomeLeaf(ABORTED.id, Status.COMMIT, reason="", fee=1_000)

    def tamper(stream: tuple[BlockMessage, ...], index: int, namespace: int = ALPHA, **changes: Any) -> Json:
        changed = replace(stream[index], **changes)
        return _give(put(stream, [index], changed), namespace)

    for index, position in name_positions(4).items():
        subject = f"A stream whose {position} block"
        false_fields = {"genesis_hash": fill(9), "validators_hash": fill(9), "height": FIRST_HEIGHT + index + 1}
        for field, value in false_fields.items():
            stream = _link(blocks, faulty=index, **{field: value})
            examples.reject(f"{subject} has another {field}", _give(stream), rules="rpc#verifying-finality.2")
        envelope_entry, _, data_entry = good[index].entries
        examples.reject(
            f"{subject} omits the rollup's entry and leaves",
            tamper(good, index, entries=(envelope_entry, data_entry), leaves=()),
            rules="rpc#verifying-finality.4 rpc#block-stream.1",
        )
        examples.reject(
            f"{subject} omits the rollup's leaves", tamper(good, index, leaves=()), rules="rpc#block-stream.2"
        )
        examples.reject(
            f"{subject} turns an abort into a commit",
            tamper(good, index, outcomes=(false_commit,)),
            rules="rpc#verifying-finality.5 rpc#block-stream.1",
        )
        unproven = tamper(without_posts, index, DATA, data=None)
        examples.reject(f"{subject} has no entries and lacks its data proof", unproven, rules="A23b.1")
        censored = tamper(with_posts, index, DATA, data=without_posts[index].data)
        examples.reject(f"{subject} has the data proof of an empty block", censored, rules="A23b.1")
    for index, position in name_positions(3).items():
        stream = _link(blocks, faulty=index + 1, parent=fill(9))
        examples.reject(
            f"A stream whose {position} link names another parent", _give(stream), rules="rpc#verifying-finality.3"
        )


def _give_registered(first_proof: int) -> Json:
    """Return three blocks with data proofs from this index on, for a data rollup that starts at the second block."""
    genesis = replace(GENESIS, rollups=GENESIS.rollups[:-1])
    directory = (*map(DirectoryEntry, genesis.rollups), DirectoryEntry(GENESIS.rollups[-1], b"", FIRST_HEIGHT + 1))
    block = _make_block(DATA, genesis=genesis)
    *earlier, last = _link([replace(block, data=None) if index < first_proof else block for index in range(3)])
    return _give([*earlier, _sign(last, genesis=genesis)], DATA, genesis) | {"directory": to_wire(directory)}


def _add_valid_streams(examples: Examples) -> None:
    """Add single blocks as the subscribers of different namespaces see them, and streams of several blocks."""

    def give_full_block(namespace: int) -> Json:
        block = _make_block(namespace, [COMMITTED, ABORTED, LATE])
        return _give([_sign(block)], namespace)

    examples.accept("A block with three legs on the rollup", give_full_block(ALPHA), rules="rpc#block-stream")
    examples.accept("A block with all its envelopes", give_full_block(namespace=0), rules="rpc#block-stream")
    examples.accept("A block without legs on the rollup", give_full_block(BETA), rules="rpc#block-stream")

    empty = _make_block(ALPHA)
    first, second, third = _link([_make_block(ALPHA, [COMMITTED]), empty, empty])
    examples.accept(
        "A stream in which one certificate covers three blocks",
        _give([first, second, third]),
        rules="rpc#verifying-finality",
    )
    examples.accept(
        "A stream whose last block is not final yet",
        _give([first, _sign(second), replace(third, certificate=None)]),
        rules="rpc#verifying-finality",
    )
    next_committee = make_committee(GENESIS.hash, 1, GENESIS.committee.validators)
    stream = _link([empty, empty], 1, epoch=1, validators_hash=next_committee.digest)
    examples.accept("A stream that enters epoch 1", _give(stream), rules="rpc#verifying-finality.2")


def _add_data_streams(examples: Examples) -> None:
    """Add streams of a data rollup, whose blocks need data proofs."""
    ordering = _make_block(DATA, ordered=[COMMITTED, COMMITTED, ABORTED, LATE], decided=[COMMITTED, ABORTED])
    stream = _link([ordering, _make_block(DATA), _make_block(DATA, decided=[LATE])])
    examples.accept("A data stream with a duplicate, an abort and a late commit", _give(stream, DATA), rules="A23b.2")
    examples.accept(
        "A data stream without a data proof before the rollup's first height",
        _give_registered(first_proof=1),
        rules="A23b.1",
    )
    examples.reject(
        "A data stream without a data proof at the rollup's first height",
        _give_registered(first_proof=2),
        rules="A23b.1",
    )


def _add_false_commitments(examples: Examples) -> None:
    """Add blocks whose commitment is malformed, or is not what their certificate names."""
    empty = _make_block(ALPHA)
    fields = to_array(empty.commitment)

    def with_commitment(array: Any) -> Json:
        signed = _sign(empty, digest=hash_tagged(Tag.COMMITMENT, encode(array)))
        return _give([replace(signed, commitment=array)])

    examples.reject("A commitment with twelve fields", with_commitment(fields[:-1]), rules="rpc#verifying-finality.1")
    examples.reject(
        "A commitment with fourteen fields", with_commitment([*fields, fill(0)]), rules="rpc#verifying-finality.1"
    )
    examples.reject(
        "A certificate of another commitment", _give([_sign(empty, digest=fill(9))]), rules="rpc#verifying-finality.6"
    )
    examples.reject(
        "A certificate of another height",
        _give([_sign(empty, height=FIRST_HEIGHT + 1)]),
        rules="rpc#verifying-finality.9",
    )
    examples.reject(
        "A certificate of another epoch than its block's",
        _give([_sign(empty, epoch=1)]),
        rules="rpc#verifying-finality.9",
    )


def _list_cases() -> list[Case]:
    def certify(draft: Draft) -> Json:
        genesis = draft.set_committee(samples.SMALL_GENESIS)
        block = _make_block(ALPHA, genesis=genesis)
        return _give([_sign(block, draft, genesis)], ALPHA, genesis)

    signed, unsigned = list_certificate_rows(
        "A block with a certificate",
        quorum_rules="rpc#verifying-finality.8",
        signature_rules="rpc#verifying-finality.9",
        build=certify,
    )
    examples = Examples()
    examples.accept("A stream without messages", _give([]), rules="rpc#block-stream")
    examples.extend(signed, unsigned)
    _add_valid_streams(examples)
    _add_data_streams(examples)
    _add_false_commitments(examples)

    full = _sign(_make_block(ALPHA, [COMMITTED, ABORTED, LATE]))
    examples.reject("A block with leaves but no entry for the rollup", _give([full], BETA), rules="rpc#block-stream.2")
    first, unlinked = _link([_make_block(ALPHA, [COMMITTED]), _make_block(ALPHA)], faulty=1, parent=fill(9))
    examples.reject(
        "A block that follows a certified one but names another parent",
        _give([_sign(first), unlinked]),
        rules="rpc#verifying-finality.3",
    )
    _add_position_examples(examples)
    tampered = list_tamperings(
        "A block", "rpc#block-stream", full, "BlockMessage.commitment", "BlockMessage.certificate"
    )
    examples.extend(invalid=tampered, convert=lambda block: _give([block]))
    return examples.to_cases(
        _follow, find_extensions=lambda given: [Extension.DIRECTORY] if "directory" in given else []
    )


HANDLERS = [
    Handler(
        "block_stream",
        """Check the messages of a block stream in order (rpc.md, "Block stream" and "Verifying finality").
        Input: {genesis (encoded), namespace, from (the first height, decimal), messages (each encoded)}.
        [directory] Some inputs also have an encoded `directory`, which the client has already verified (A50).
        The genesis defines the committees of epochs 0 and 1 (E1).
        Output: {valid: false} if any message is false, or else {valid: true, final}, which has one element for each
        block that a certificate covers: {height (decimal), leaves, published}. `published` is as in data_proof, and is
        empty unless the namespace is a data rollup.""",
        _follow,
        _list_cases,
        extensions=[Extension.RPC],
    )
]
