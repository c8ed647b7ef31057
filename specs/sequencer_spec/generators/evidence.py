"""Vectors for evidence (X1-X7)."""

from dataclasses import replace
from itertools import permutations, product
from typing import Any

from sequencer_spec.encoding import decode, decode_value, encode
from sequencer_spec.evidence import (
    Equivocation,
    Evidence,
    InvalidBatch,
    InvalidProposal,
    SignedDigest,
    compute_evidence_id,
)
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.samples import fill, to_wire
from sequencer_spec.generators.variants import list_tamperings, name_positions, put
from sequencer_spec.proofs import verify_file
from sequencer_spec.signatures import EQUIVOCATIONS, SignatureKind
from sequencer_spec.types.batch import BatchHeader, compute_payload_hash
from sequencer_spec.types.block import BlockHeader, Tip
from sequencer_spec.types.parameters import Parameters

MAX_BATCH_BYTES = 65_552
GENESIS = replace(samples.GENESIS, parameters=Parameters(max_batch_bytes=MAX_BATCH_BYTES))
PARENT = BlockHeader(0, 6, 3, 5, fill(1), 1_000, 0, (Tip(5, fill(2)),) * 4)


@samples.report_validity
def _verify(given: Json) -> Json:
    evidence = verify_file(from_hex(given["file"]), Evidence, samples.read_genesis(given))
    return {
        "evidence_id": to_hex(compute_evidence_id(evidence)),
        "rule": f"X{evidence.rule}",
        "signer": evidence.signer,
    }


def _equivocate(rule: int, first: int = 1, second: int = 2, signer: int = 2, epoch: int = 0) -> Equivocation:
    one, other = (
        (digest, samples.sign_digest(signer, kind, 7, digest, epoch, GENESIS))
        for kind, digest in zip(EQUIVOCATIONS[rule], (fill(first), fill(second)), strict=True)
    )
    return Equivocation(rule, epoch, signer, 7, one, other)


def _propose(tip: Tip, lanes: int = 4, lane: int = 0, base: BlockHeader = PARENT, **changes: Any) -> InvalidProposal:
    header = BlockHeader(0, 7, 4, 6, base.digest, 2_000, 0, put(PARENT.cut, [lane], tip)[:lanes])
    signature = samples.sign_digest(1, SignatureKind.PROPOSAL, 7, header.digest, genesis=GENESIS)
    return replace(InvalidProposal(7, 1, 1, header, signature, base), **changes)


def _sign_batch(declared: int, payload: bytes) -> InvalidBatch:
    header = BatchHeader(0, 3, 7, fill(1), compute_payload_hash(payload), declared, 1)
    signature = samples.sign_digest(3, SignatureKind.BATCH_HEADER, 7, header.digest, genesis=GENESIS)
    return InvalidBatch(7, 5, header, signature, payload)


def _list_cases() -> list[Case]:
    double = _equivocate(1)
    backwards = Tip(4, fill(3))
    valid = [
        ("A pair of notarize votes for different blocks", "X1 4 6", double),
        ("A pair of finalize votes for different blocks", "X2 4 6", _equivocate(2)),
        ("A nullify vote with a finalize vote", "X3 4 5", _equivocate(3, 0)),
        ("A pair of proposals in one view", "X4 4 6", _equivocate(4)),
        ("A pair of batches at one position", "X5 4 6", _equivocate(5)),
        ("A pair of commitments at one height", "X6 4 6", _equivocate(6)),
        ("An equivocation in epoch 1", "X1 2", _equivocate(1, epoch=1)),
        *(
            (f"A proposal whose {position} tip moves backwards", "X7 9", _propose(backwards, lane=lane))
            for lane, position in list(name_positions(4).items())[1:]
        ),
        ("A proposal that moves a tip backwards", "X7 7 9", _propose(backwards)),
        ("A proposal that replaces a tip", "X7 9", _propose(Tip(5, fill(3)))),
        ("A proposal that advances a tip by five batches", "X7 9", _propose(Tip(10, fill(3)))),
        ("A batch that declares more than the limit", "X7 10", _sign_batch(MAX_BATCH_BYTES + 1, b"")),
        ("A batch that misstates its size", "X7 12 13", _sign_batch(MAX_BATCH_BYTES, b"abc")),
        ("A misstated batch of the greatest size", "X7 11", _sign_batch(3, bytes(MAX_BATCH_BYTES))),
        ("A nullify vote with a finalize vote for the zero digest", "X3 5", _equivocate(3, 0, 0)),
        ("A batch that understates its size", "X7 12 13", _sign_batch(2, b"abc")),
    ]
    invalid = [
        ("A file with a trailing byte", "1", encode(double) + b"\0"),
        ("A file that is a number", "1", 1),
        ("A file that is an empty array", "1", ()),
        ("A file of another format", "1", ("other", *decode_value(encode(double))[1:])),
        ("A file with a long array header", "1", b"\xdc\0" + bytes([encode(double)[0] & 15]) + encode(double)[1:]),
        (
            "A proposal and a parent with three tips",
            "8",
            _propose(backwards, 3, base=replace(PARENT, cut=PARENT.cut[:3])),
        ),
        ("A file of kind 8", "1", replace(double, rule=8)),
        ("An invalid object of signature kind 2", "1", _propose(backwards, kind=2)),
        ("An equivocation in epoch 2", "2", _equivocate(1, epoch=2)),
        ("An equivocation by a non-member", "3", _equivocate(1, signer=4)),
        ("An equivocation that blames another validator", "4", replace(double, signer=0)),
        ("A pair of votes by two validators", "4", replace(double, second=_equivocate(1, signer=0).second)),
        ("A notarize vote with a finalize vote", "4", replace(double, second=_equivocate(2).second)),
        ("A nullify vote with a notarize vote", "4", replace(_equivocate(3, 0), second=double.second)),
        ("A proposal that blames another validator", "4", _propose(backwards, signer=0)),
        ("A batch with a false signature", "4", replace(_sign_batch(4, b"abc"), signature=double.first[1])),
        ("A nullify vote with a non-zero digest", "5", _equivocate(3)),
        ("The same vote twice", "6", _equivocate(1, 1, 1)),
        ("A pair with descending digests", "6", _equivocate(1, 2, 1)),
        ("A proposal with another parent", "7", _propose(backwards, parent=replace(PARENT, time_ms=1))),
        (
            "A proposal whose parent has five tips",
            "8",
            _propose(backwards, base=replace(PARENT, cut=PARENT.cut[:1] * 5)),
        ),
        ("A proposal with three tips", "8", _propose(backwards, lanes=3)),
        ("A proposal that advances a tip by four batches", "9", _propose(Tip(9, fill(3)))),
        ("A proposal that keeps every tip", "9", _propose(PARENT.cut[0])),
        ("An excessive declared size with a payload", "10", _sign_batch(MAX_BATCH_BYTES + 1, b"abc")),
        ("A payload above the limit", "11", _sign_batch(3, bytes(MAX_BATCH_BYTES + 1))),
        ("A payload that the owner has not signed", "12", replace(_sign_batch(3, b"abc"), payload=b"abcd")),
        ("A batch with the correct size", "13", _sign_batch(3, b"abc")),
        *list_tamperings("An equivocation", "objects#evidence", double),
    ]
    cases = samples.list_validity_cases(
        _verify, lambda file: {"genesis": to_wire(GENESIS), "file": to_wire(file)}, valid, invalid
    )
    return samples.expand_rules("objects#evidence", cases)


def _compare(given: Json) -> Json:
    pair = [decode(from_hex(given[name]), SignedDigest) for name in ("first", "second")]
    for rule, (one, other) in product(EQUIVOCATIONS, permutations(pair)):
        halves = ((half.digest, half.signature) for half in (one, other))
        file = to_wire(Equivocation(rule, 0, one.signer, one.number, *halves))
        if _verify(given | {"file": file})["valid"]:
            return {"evidence": file}
    return {"evidence": None}


def _list_pairs() -> list[Case]:
    def sign(kind: int, byte: int, number: int = 7, signer: int = 2, epoch: int = 0) -> str:
        signature = samples.sign_digest(signer, kind, number, fill(byte), epoch, GENESIS)
        return to_wire(SignedDigest(kind, epoch, signer, number, fill(byte), signature))

    notarize = SignatureKind.NOTARIZE
    nullify = SignatureKind.NULLIFY
    finalize = SignatureKind.FINALIZE
    return [
        Case(name, rules, {"genesis": to_wire(GENESIS), "first": first, "second": second}, "nothing" in name)
        for name, rules, first, second in (
            ("Two notarize votes are evidence in any order", "X1", sign(notarize, 2), sign(notarize, 1)),
            ("A nullify and a finalize vote are evidence for any digest", "X3", sign(finalize, 0), sign(nullify, 0)),
            ("A repeated vote proves nothing", "X1", sign(notarize, 1), sign(notarize, 1)),
            ("Votes in two views prove nothing", "X1", sign(notarize, 1), sign(notarize, 2, 8)),
            ("A notarize and a nullify vote prove nothing", "X3", sign(notarize, 1), sign(nullify, 0)),
            ("Votes of another epoch prove nothing", "X1", sign(notarize, 1, epoch=1), sign(notarize, 2, epoch=1)),
            ("Votes of a stranger prove nothing", "X1", sign(notarize, 1, signer=4), sign(notarize, 2, signer=4)),
        )
    ]


HANDLERS = [
    Handler(
        "equivocation",
        """Combine two signatures into evidence against a validator of epoch 0 (X1-X6).
        Input: {genesis, first, second (each a SignedDigest)}, all encoded. Output: {evidence (a file, or null)}.""",
        _compare,
        _list_pairs,
    ),
    Handler(
        "evidence",
        f"""Verify an evidence file (objects.md, "Evidence"). Input: {{genesis, file}}, both encoded.
        {samples.KNOWN_EPOCHS}
        Output: {{valid: false}}, or {{valid: true, evidence_id, rule (X1 to X7), signer (the offender's index)}}.""",
        _verify,
        _list_cases,
    ),
]
