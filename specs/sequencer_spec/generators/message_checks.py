"""Vectors for what a node checks in a message after decoding it, and for the limit on its size."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from sequencer_spec import peer_messages as messages
from sequencer_spec.encoding import decode, encode, require
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.decoding import (
    BATCH,
    CHAIN,
    COMMITMENT,
    EPOCH_CHANGE,
    FINALIZATION,
    HEADER,
    HELLO,
    NULLIFY,
    SIGNATURE,
)
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.samples import ALPHA, EXTERNAL, GENESIS, fill, to_wire
from sequencer_spec.proofs import CertifiedChain
from sequencer_spec.signatures import SignatureKind, sign, verify
from sequencer_spec.types.attestation import Attestation, HeartbeatAttestation, compute_attestation_signing_bytes
from sequencer_spec.types.block import BlockHeader, FinalizedBlock
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate
from sequencer_spec.types.epoch_change import EpochChange

_CHUNK_BYTES = 256 << 10
_ROUTES = {cls: (stream, number) for stream, table in messages.MESSAGES.items() for number, cls in table.items()}


@samples.report_validity
def _route(given: Json) -> Json:
    encoded = b"".join(from_hex(part) * count for part, count in given["parts"])
    match messages.decode_message(encoded, given["stream"]):
        case messages.Batches(batches=(first, *_)):
            return {"epoch": first.header.epoch}
        case messages.BlockHeaders(headers=(header, *_)):
            return {"epoch": header.epoch}
        case _:
            return {"epoch": None}


def _abbreviate(body: object, *, repeated: bytes, count: int) -> Json:
    """Return the input for a message. Each run of `count` copies of `repeated` is one part, to keep the file small."""
    stream, number = _ROUTES[type(body)]
    first, *rest = encode((number, body)).split(repeated * count)
    parts = [part for piece in rest for part in ([to_hex(repeated), count], [to_hex(piece), 1])]
    return {"stream": stream, "parts": [[to_hex(first), 1], *parts]}


def _list_messages() -> Iterator[Case]:
    give = partial(_abbreviate, repeated=encode(SIGNATURE), count=128)
    yield Case("An empty response suits any epoch", "E6", give(messages.Batches(1, ())))
    batch = replace(BATCH, header=replace(BATCH.header, epoch=3))
    yield Case("A response has the epoch of its batches", "E6", give(messages.Batches(1, (batch,))))
    yield Case(
        "A response has the epoch of its headers", "E6", give(messages.BlockHeaders((replace(HEADER, epoch=3),)))
    )
    largest = replace(FINALIZATION, digest=fill(1), signer_bitmap=b"\xff" * 16, signatures=(SIGNATURE,) * 128)

    def make_hello_case(name: str, *, certificates: int, is_valid: bool) -> Case:
        hello = replace(
            HELLO,
            genesis_hash=fill(1),
            finalized_digest=fill(1),
            certificates=(largest,) * certificates,
            votes=(replace(NULLIFY, entry_certificate=largest),) * 64,
            have=messages.Have(entries=(), delivered=(), late=()),
        )
        given = give(hello)
        assert _route(given)["valid"] == is_valid, name
        return Case(name, "messages#peer-messages.1", given, is_negative=not is_valid)

    yield make_hello_case("A Hello below 1 MiB is valid", certificates=58, is_valid=True)
    yield make_hello_case("A Hello above 1 MiB is invalid", certificates=59, is_valid=False)
    yield from _list_limits()


def _list_limits() -> list[Case]:
    """Return the cases at and just above each limit that only a long message reaches."""
    examples = Examples(rules="messages#peer-messages.1")
    block = FinalizedBlock(HEADER, finalization=None, batches=())

    def add_limit(name: str, limit: int, unit: bytes | tuple[object], make: Callable[[Any], object]) -> None:
        """Add both cases for a field that repeats `unit`, which is one byte or a list of one element."""
        repeated = unit if isinstance(unit, bytes) else encode(unit[0])
        for count, add in ((limit, examples.accept), (limit + 1, examples.reject)):
            add(name.format(f"{count:,}"), _abbreviate(make(unit * count), repeated=repeated, count=count))

    def respond(blocks: tuple[FinalizedBlock, ...]) -> messages.SyncResponse:
        return messages.SyncResponse(blocks, commitment=None, oldest=1, newest=1)

    def prove_head(changes: tuple[EpochChange, ...]) -> object:
        finalization = replace(FINALIZATION, epoch=HEADER.epoch, view=HEADER.view, digest=HEADER.digest)
        return replace(respond((block,)), head=messages.HeadProof(HEADER, finalization, changes))

    def offer(chunks: tuple[bytes, ...] = (fill(1),), commitments: tuple[Commitment, ...] = (COMMITMENT,)) -> object:
        manifest = messages.SnapshotManifest(HEADER, 1, chunks, replace(CHAIN, commitments=commitments))
        return messages.SnapshotOffer(oldest=1, newest=1, manifest=manifest)

    def carry(payload: bytes, count: int = 1) -> object:
        return messages.Batches(lane=1, batches=(replace(BATCH, payload=payload),) * count)

    add_limit("A Hello with {} certificates", 64, (FINALIZATION,), lambda held: replace(HELLO, certificates=held))
    add_limit("A response with {} headers", 64, (HEADER,), messages.BlockHeaders)
    add_limit("A response with {} blocks", 513, (block,), respond)
    add_limit("A block with {} batches", 2_048, (BATCH,), lambda batches: respond((replace(block, batches=batches),)))
    add_limit("A head proof with {} epoch changes", 32, (EPOCH_CHANGE,), prove_head)
    add_limit("A payload of {} bytes", 1 << 20, b"x", carry)
    add_limit("A manifest with {} chunks", 4_096, (fill(1),), offer)
    add_limit("A manifest with {} commitments", 4_096, (COMMITMENT,), lambda chain: offer(commitments=chain))
    add_limit("A chunk of {} bytes", _CHUNK_BYTES, b"x", partial(messages.SnapshotChunk, 1, 0))
    add_limit("A request for {} tree nodes", 1_024, ((b"", fill(1)),), partial(messages.GetStateNodes, 1, 0))
    add_limit("A tree node of {} bytes", 512 << 10, b"x", lambda node: messages.StateNodes(fill(1), (node,)))

    oversized = _abbreviate(carry(b"x" * (1 << 20), count=4), repeated=b"x", count=1 << 20)
    examples.reject("A response above 4 MiB", oversized)
    return examples.to_cases(_route)


@samples.report_validity
def _verify_manifest(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    manifest = decode(from_hex(given["manifest"]), messages.SnapshotManifest)
    header = manifest.header
    (commitment,) = manifest.chain.commitments
    require(len(manifest.chunks) == -(-manifest.size // _CHUNK_BYTES), "the chunks must cover the size")
    require((header.epoch, len(header.cut)) == (0, len(genesis.validators)), "the header must suit the committee")
    require(
        (commitment.block_digest, commitment.digest) == (header.digest, manifest.chain.certificate.digest),
        "another block",
    )
    manifest.chain.certificate.verify(genesis.hash, genesis.committee)
    return {}


def _list_manifests() -> list[Case]:
    def give(size: int, header: BlockHeader = HEADER) -> Json:
        commitment = replace(COMMITMENT, genesis_hash=GENESIS.hash, validators_hash=GENESIS.committee.digest)
        commitment = replace(commitment, height=1, block_digest=header.digest)
        signatures = samples.sign_quorum(SignatureKind.COMMITMENT, 1, commitment.digest)
        chain = CertifiedChain((commitment,), CommitmentCertificate(0, 1, commitment.digest, *signatures))
        return {
            "genesis": to_wire(GENESIS),
            "manifest": to_wire(messages.SnapshotManifest(header, size, (fill(1),), chain)),
        }

    examples = Examples(rules="R2f")
    examples.accept("A manifest of one byte", give(size=1))
    examples.accept("A manifest of one full chunk", give(size=_CHUNK_BYTES))
    examples.reject("A manifest that lacks a chunk", give(size=_CHUNK_BYTES + 1))
    examples.reject("A manifest whose header has three lanes", give(size=1, header=replace(HEADER, cut=HEADER.cut[:3])))
    return examples.to_cases(_verify_manifest)


def _verify_vote(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    attestation = decode(from_hex(given["attestation"]), Attestation)
    seat = dict(enumerate(genesis.get_rollup(attestation.rollup).executors)).get(given["executor"])
    message = compute_attestation_signing_bytes(genesis.hash, attestation)
    return {"valid": seat is not None and verify(seat.public_key, message, from_hex(given["signature"]))}


def _list_votes() -> list[Case]:
    def give(*, rollup: int, executor: int) -> Json:
        """Return a vote that the last executor of gamma has signed, whichever rollup and executor it names."""
        attestation = HeartbeatAttestation(rollup, height=9)
        signature = sign(samples.get_seed("gamma-c"), compute_attestation_signing_bytes(GENESIS.hash, attestation))
        fields = {"attestation": to_wire(attestation), "executor": executor, "signature": to_hex(signature)}
        return {"genesis": to_wire(GENESIS), **fields}

    examples = Examples(rules="A9")
    examples.accept("The last executor's vote", give(rollup=EXTERNAL, executor=2))
    examples.reject("A vote in another's name", give(rollup=EXTERNAL, executor=1))
    examples.reject("A vote beyond the last executor", give(rollup=EXTERNAL, executor=3))
    examples.reject("A vote for an embedded rollup", give(rollup=ALPHA, executor=0))
    return examples.to_cases(_verify_vote)


HANDLERS = [
    Handler(
        "message_epoch",
        """Decode a message. Input: {stream, parts: [[bytes, count]]}. The message has each part `count` times.
        Output: {valid: false}, or {valid: true, epoch}. The epoch is that of the first element of Batches or
        BlockHeaders (E6), and null in all other cases.""",
        _route,
        _list_messages,
    ),
    Handler(
        "snapshot_manifest",
        """Verify a manifest of epoch 0 (R2f). Input: {genesis, manifest}, both encoded. Output: {valid}.""",
        _verify_manifest,
        _list_manifests,
    ),
    Handler(
        "executor_vote",
        """Verify one executor's vote (A9). Input: {genesis, attestation (both encoded), executor, signature}.
        Output: {valid}.""",
        _verify_vote,
        _list_votes,
    ),
]
