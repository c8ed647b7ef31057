"""Cases for the turns in which validators add executor certificates to their lanes (A14)."""

from collections.abc import Iterator

from sequencer_spec.consensus.inclusion import Certificate, Includer, add_certificates, compute_rank
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.samples import fill

SUBJECT = fill(9)
FIRST_HEIGHT = 10
VALIDATORS = 4


def _run(given: Json) -> Json:
    includer = Includer(given["validators"], given["index"], given["epoch"], given["min_decide_within"])
    held = [
        Certificate(from_hex(described["id"]), from_hex(described["subject"]), described["deadline"])
        for described in given["held"]
    ]
    added = {}
    for height in range(given["first_height"], given["last_height"] + 1):
        if height == given["seen_height"]:
            includer.seen_heights = {certificate.subject: height for certificate in held}
        added.update({certificate.id: height for certificate in add_certificates(includer, held, height)})
    return {"added_at": [added.get(certificate.id) for certificate in held]}


def _make_input(rank: int, epoch: int = 0, seen: int | None = None, deadline: int = 99, **changes: Json) -> Json:
    """Return the input for the validator that has `rank` in epoch 0."""
    index = next(peer for peer in range(VALIDATORS) if compute_rank(Includer(VALIDATORS, peer, 0, 1), SUBJECT) == rank)
    subjects = changes.pop("subjects", [SUBJECT])
    held = [
        {"id": to_hex(fill(n)), "subject": to_hex(subject), "deadline": deadline} for n, subject in enumerate(subjects)
    ]
    heights = {"first_height": FIRST_HEIGHT, "last_height": FIRST_HEIGHT + 14, "seen_height": seen}
    validator = {"validators": VALIDATORS, "index": index, "epoch": epoch, "min_decide_within": 6, "held": held}
    return validator | heights | changes


def _list_cases() -> Iterator[Case]:
    for rank in range(VALIDATORS):
        yield Case(f"Rank {rank} waits {2 * rank} heights", "A14.14", _make_input(rank))
        yield Case(f"Rank {rank} of epoch 0 is rank {(rank - 1) % 4} in epoch 1", "A14.14", _make_input(rank, epoch=1))
    yield Case("Rank 0 ignores a certificate in another lane", "A14.15", _make_input(0, seen=FIRST_HEIGHT))
    yield Case("Rank 1 waits 8 heights for another lane", "A14.15", _make_input(1, seen=FIRST_HEIGHT + 1), True)
    for minimum in (6, 9):
        given = _make_input(3, seen=FIRST_HEIGHT, deadline=FIRST_HEIGHT + 9, min_decide_within=minimum)
        yield Case(f"Nobody waits within {minimum - 1} heights of the deadline", "A14.16", given)
    yield Case(
        "Two certificates on one subject take two heights", "A14.17", _make_input(0, subjects=[SUBJECT] * 2), True
    )
    given = _make_input(0, deadline=FIRST_HEIGHT + 1, subjects=[SUBJECT, fill(8)])
    yield Case("Certificates on different subjects share a height", "A14.17", given)


HANDLERS = (
    Handler(
        "certificate_inclusion",
        """
        Validator `index` of `validators` executes the heights from `first_height` to `last_height` of `epoch`.
        Throughout, it has the executor certificates `held`, each with an `id`, the `deadline` of its bundle and its
        `subject`, which is H(RANK ‖ bundle id ‖ rollup). None reaches the log. At `seen_height`, unless that is null,
        another validator's batch has a certificate on each subject. A21 defines `min_decide_within`. Return, for each
        certificate, the executed height at which the validator adds it to its lane, or null, as `added_at`. Of two on
        one subject, it adds the earlier in the list first.
        """,
        _run,
        _list_cases,
    ),
)
