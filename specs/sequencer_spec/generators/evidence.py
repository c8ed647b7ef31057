"""Vectors for evidence (X1-X7)."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import permutations, product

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
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.samples import fill, to_wire
from sequencer_spec.generators.variants import list_tamperings, put
from sequencer_spec.proofs import verify_file
from sequencer_spec.signatures import EQUIVOCATIONS, SignatureKind
from sequencer_spec.types.batch import BatchHeader, compute_payload_hash
from sequencer_spec.types.block import BlockHeader, Tip
from sequencer_spec.types.parameters import Parameters

MAX_BATCH_BYTES = 65_552
GENESIS = replace(samples.GENESIS, parameters=Parameters(max_batch_bytes=MAX_BATCH_BYTES))
PARENT = BlockHeader(
    epoch=0, view=6, height=3, parent_view=5, parent_digest=fill(1), time_ms=1_000, flags=0, cut=(Tip(5, fill(2)),) * 4
)
EARLIER_TIP = Tip(4, fill(3))
"""A tip that is behind those of `PARENT`."""


@samples.report_validity
def _verify(given: Json) -> Json:
    evidence = verify_file(from_hex(given["file"]), Evidence, samples.read_genesis(given))
    return {
        "evidence_id": to_hex(compute_evidence_id(evidence)),
        "rule": f"X{evidence.rule}",
        "signer": evidence.signer,
    }


def _equivocate(
    *, rule: int, first: bytes = fill(1), second: bytes = fill(2), signer: int = 2, epoch: int = 0
) -> Equivocation:
    """Sign two digests for one view, position or height. `rule` is 1 for X1, and selects the kinds of signature."""
    number = 7
    first_kind, second_kind = EQUIVOCATIONS[rule]
    first_signature = samples.sign_digest(signer, first_kind, number, first, epoch, GENESIS)
    second_signature = samples.sign_digest(signer, second_kind, number, second, epoch, GENESIS)
    return Equivocation(rule, epoch, signer, number, (first, first_signature), (second, second_signature))


def _propose(tip: Tip, *, lanes: int = 4, lane: int = 0, parent: BlockHeader = PARENT) -> InvalidProposal:
    """Accuse validator 1 of a proposal that moves one of its `lanes` lanes to `tip`."""
    cut = put(PARENT.cut, [lane], tip)[:lanes]
    header = replace(PARENT, view=7, height=4, parent_view=6, parent_digest=parent.digest, time_ms=2_000, cut=cut)
    signature = samples.sign_digest(1, SignatureKind.PROPOSAL, header.view, header.digest, genesis=GENESIS)
    return InvalidProposal(
        rule=7, kind=SignatureKind.PROPOSAL, signer=1, header=header, signature=signature, parent=parent
    )


def _sign_batch(payload: bytes, *, declared: int) -> InvalidBatch:
    """Accuse validator 3 of a batch whose header declares a size of `declared` bytes."""
    header = BatchHeader(
        epoch=0,
        lane=3,
        position=7,
        parent=fill(1),
        payload_hash=compute_payload_hash(payload),
        payload_bytes=declared,
        item_count=1,
    )
    kind = SignatureKind.BATCH_HEADER
    signature = samples.sign_digest(header.lane, kind, header.position, header.digest, genesis=GENESIS)
    return InvalidBatch(rule=7, kind=kind, header=header, signature=signature, payload=payload)


def _add_offences(examples: Examples) -> None:
    """Add true evidence of each kind."""
    pair_rules = "objects#evidence.4 objects#evidence.6"
    examples.accept("A pair of notarize votes for different blocks", _equivocate(rule=1), rules=f"X1 {pair_rules}")
    examples.accept("A pair of finalize votes for different blocks", _equivocate(rule=2), rules=f"X2 {pair_rules}")
    examples.accept(
        "A nullify vote with a finalize vote",
        _equivocate(rule=3, first=fill(0)),
        rules="X3 objects#evidence.4 objects#evidence.5",
    )
    examples.accept("A pair of proposals in one view", _equivocate(rule=4), rules=f"X4 {pair_rules}")
    examples.accept("A pair of batches at one position", _equivocate(rule=5), rules=f"X5 {pair_rules}")
    examples.accept("A pair of commitments at one height", _equivocate(rule=6), rules=f"X6 {pair_rules}")
    examples.accept("An equivocation in epoch 1", _equivocate(rule=1, epoch=1), rules="X1 objects#evidence.2")

    tip_rules = "X7 objects#evidence.9"
    examples.accept("A proposal whose middle tip moves backwards", _propose(EARLIER_TIP, lane=2), rules=tip_rules)
    examples.accept("A proposal whose last tip moves backwards", _propose(EARLIER_TIP, lane=3), rules=tip_rules)
    examples.accept(
        "A proposal that moves a tip backwards", _propose(EARLIER_TIP), rules="X7 objects#evidence.7 objects#evidence.9"
    )
    examples.accept("A proposal that replaces a tip", _propose(Tip(5, fill(3))), rules=tip_rules)
    examples.accept("A proposal that advances a tip by five batches", _propose(Tip(10, fill(3))), rules=tip_rules)

    size_rules = "X7 objects#evidence.12 objects#evidence.13"
    examples.accept(
        "A batch that declares more than the limit",
        _sign_batch(b"", declared=MAX_BATCH_BYTES + 1),
        rules="X7 objects#evidence.10",
    )
    examples.accept("A batch that misstates its size", _sign_batch(b"abc", declared=MAX_BATCH_BYTES), rules=size_rules)
    examples.accept(
        "A misstated batch of the greatest size",
        _sign_batch(bytes(MAX_BATCH_BYTES), declared=3),
        rules="X7 objects#evidence.11",
    )
    examples.accept(
        "A nullify vote with a finalize vote for the zero digest",
        _equivocate(rule=3, first=fill(0), second=fill(0)),
        rules="X3 objects#evidence.5",
    )
    examples.accept("A batch that understates its size", _sign_batch(b"abc", declared=2), rules=size_rules)


def _add_malformed_files(examples: Examples) -> None:
    """Add files that have the wrong shape."""
    rule = "objects#evidence.1"
    double_vote = _equivocate(rule=1)
    encoded = encode(double_vote)
    elements = decode_value(encoded)
    examples.reject("A file with a trailing byte", encoded + b"\0", rules=rule)
    examples.reject("A file that is a number", 1, rules=rule)
    examples.reject("A file that is an empty array", (), rules=rule)
    examples.reject("A file of another format", ("other", *elements[1:]), rules=rule)
    examples.reject("A file with a long array header", b"\xdc" + len(elements).to_bytes(2) + encoded[1:], rules=rule)
    three_lanes = _propose(EARLIER_TIP, lanes=3, parent=replace(PARENT, cut=PARENT.cut[:3]))
    examples.reject("A proposal and a parent with three tips", three_lanes, rules="objects#evidence.8")
    examples.reject("A file of kind 8", replace(double_vote, rule=8), rules=rule)
    examples.reject("An invalid object of signature kind 2", replace(_propose(EARLIER_TIP), kind=2), rules=rule)


def _add_false_signers(examples: Examples) -> None:
    """Add evidence that the accused has not signed as a member of a known committee."""
    examples.reject("An equivocation in epoch 2", _equivocate(rule=1, epoch=2), rules="objects#evidence.2")
    examples.reject("An equivocation by a non-member", _equivocate(rule=1, signer=4), rules="objects#evidence.3")
    rule = "objects#evidence.4"
    notarize = _equivocate(rule=1)
    finalize = _equivocate(rule=2)
    nullify = _equivocate(rule=3, first=fill(0))
    by_another = _equivocate(rule=1, signer=0)
    examples.reject("An equivocation that blames another validator", replace(notarize, signer=0), rules=rule)
    examples.reject("A pair of votes by two validators", replace(notarize, second=by_another.second), rules=rule)
    examples.reject("A notarize vote with a finalize vote", replace(notarize, second=finalize.second), rules=rule)
    examples.reject("A nullify vote with a notarize vote", replace(nullify, second=notarize.second), rules=rule)
    examples.reject("A proposal that blames another validator", replace(_propose(EARLIER_TIP), signer=0), rules=rule)
    _, vote_signature = notarize.first
    misstated = _sign_batch(b"abc", declared=4)
    examples.reject("A batch with a false signature", replace(misstated, signature=vote_signature), rules=rule)


def _add_unproven_offences(examples: Examples) -> None:
    """Add properly signed evidence that shows no offence, or does not show it in the required form."""
    examples.reject("A nullify vote with a non-zero digest", _equivocate(rule=3), rules="objects#evidence.5")
    examples.reject(
        "The same vote twice", _equivocate(rule=1, first=fill(1), second=fill(1)), rules="objects#evidence.6"
    )
    examples.reject(
        "A pair with descending digests", _equivocate(rule=1, first=fill(2), second=fill(1)), rules="objects#evidence.6"
    )

    false_parent = replace(_propose(EARLIER_TIP), parent=replace(PARENT, time_ms=1))
    examples.reject("A proposal with another parent", false_parent, rules="objects#evidence.7")
    wide_parent = _propose(EARLIER_TIP, parent=replace(PARENT, cut=PARENT.cut[:1] * 5))
    examples.reject("A proposal whose parent has five tips", wide_parent, rules="objects#evidence.8")
    examples.reject("A proposal with three tips", _propose(EARLIER_TIP, lanes=3), rules="objects#evidence.8")
    examples.reject(
        "A proposal that advances a tip by four batches", _propose(Tip(9, fill(3))), rules="objects#evidence.9"
    )
    examples.reject("A proposal that keeps every tip", _propose(PARENT.cut[0]), rules="objects#evidence.9")

    correct = _sign_batch(b"abc", declared=3)
    examples.reject(
        "An excessive declared size with a payload",
        _sign_batch(b"abc", declared=MAX_BATCH_BYTES + 1),
        rules="objects#evidence.10",
    )
    examples.reject(
        "A payload above the limit", _sign_batch(bytes(MAX_BATCH_BYTES + 1), declared=3), rules="objects#evidence.11"
    )
    examples.reject(
        "A payload that the owner has not signed", replace(correct, payload=b"abcd"), rules="objects#evidence.12"
    )
    examples.reject("A batch with the correct size", correct, rules="objects#evidence.13")


def _list_cases() -> list[Case]:
    examples = Examples()
    _add_offences(examples)
    _add_malformed_files(examples)
    _add_false_signers(examples)
    _add_unproven_offences(examples)
    examples.extend(invalid=list_tamperings("An equivocation", "objects#evidence", _equivocate(rule=1)))
    return examples.to_cases(_verify, lambda file: {"genesis": to_wire(GENESIS), "file": to_wire(file)})


def _compare(given: Json) -> Json:
    pair = [decode(from_hex(given[name]), SignedDigest) for name in ("first", "second")]
    for rule, (one, other) in product(EQUIVOCATIONS, permutations(pair)):
        halves = ((half.digest, half.signature) for half in (one, other))
        file = to_wire(Equivocation(rule, 0, one.signer, one.number, *halves))
        if _verify(given | {"file": file})["valid"]:
            return {"evidence": file}
    return {"evidence": None}


def _list_pairs() -> Iterator[Case]:
    def vote(
        digest: bytes, *, kind: int = SignatureKind.NOTARIZE, view: int = 7, signer: int = 2, epoch: int = 0
    ) -> str:
        signature = samples.sign_digest(signer, kind, view, digest, epoch, GENESIS)
        return to_wire(SignedDigest(kind, epoch, signer, view, digest, signature))

    def case(name: str, *, first: str, second: str, rules: str = "X1") -> Case:
        given = {"genesis": to_wire(GENESIS), "first": first, "second": second}
        return Case(name, rules, given, is_negative=_compare(given)["evidence"] is None)

    block = fill(1)
    rival = fill(2)
    nullify = vote(fill(0), kind=SignatureKind.NULLIFY)
    finalize = vote(fill(0), kind=SignatureKind.FINALIZE)
    yield case("Two notarize votes are evidence in any order", first=vote(rival), second=vote(block))
    yield case("A nullify and a finalize vote are evidence for any digest", first=finalize, second=nullify, rules="X3")
    yield case("A repeated vote proves nothing", first=vote(block), second=vote(block))
    yield case("Votes in two views prove nothing", first=vote(block), second=vote(rival, view=8))
    yield case("A notarize and a nullify vote prove nothing", first=vote(block), second=nullify, rules="X3")
    yield case("Votes of another epoch prove nothing", first=vote(block, epoch=1), second=vote(rival, epoch=1))
    yield case("Votes of a stranger prove nothing", first=vote(block, signer=4), second=vote(rival, signer=4))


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
