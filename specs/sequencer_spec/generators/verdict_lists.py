"""Certificates of lists of verdicts, which the cases of items and of certificate files share."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.generators.samples import EXTERNAL, certify, fill, make_list
from sequencer_spec.types.attestation import (
    BundleVerdict,
    ExecutorCertificate,
    ExecutorVote,
    HeartbeatAttestation,
    ListDifference,
    Verdict,
    combine_votes,
)


def list_certificates() -> dict[str, list[tuple[str, ExecutorCertificate]]]:
    """Return named certificates by the reason for which they are rejected, which is empty for the valid ones."""
    verdicts = [BundleVerdict(EXTERNAL, fill(byte), Verdict.YES, "", (), fill(2)) for byte in range(129)]
    first, second, third = verdicts[:3]
    lists = {0: make_list(first, second), 2: replace(make_list(third, first), revision=3)}
    mixed = combine_votes(
        ExecutorVote(signed, seat, *certify(signed, (seat,)).signatures) for seat, signed in lists.items()
    )
    equal = certify(make_list(first, second))
    no_differences = (ListDifference(0, ()),) * 2
    return {
        "": [
            ("The common verdict of two different lists", mixed),
            ("A list in another order than it was signed in", replace(equal, attestation=make_list(second, first))),
            ("A list with empty differences", replace(equal, differences=no_differences)),
            ("Revision 3 of a list", certify(lists[2])),
            ("One verdict of a list of 128", certify(make_list(*verdicts[:128])).select([first.bundle_id])),
        ],
        "MALFORMED": [
            ("One verdict of a list of 129", certify(make_list(*verdicts)).select([first.bundle_id])),
            ("A list with two verdicts on one bundle", certify(make_list(first, replace(first, assumption=fill(3))))),
            ("A list with a verdict of another rollup", certify(make_list(first, replace(second, rollup=1)))),
            ("A list with fewer differences than signers", replace(equal, differences=no_differences[:1])),
            ("A list with more differences than signers", replace(equal, differences=no_differences * 2)),
            (
                "A list with a revision and differences",
                replace(mixed, attestation=replace(make_list(first), revision=1)),
            ),
            (
                "A heartbeat with differences",
                replace(certify(HeartbeatAttestation(EXTERNAL, 9)), differences=no_differences),
            ),
        ],
        "BAD_SIGNATURE": [
            ("A list with swapped differences", replace(mixed, differences=mixed.differences[::-1])),
            ("A common verdict without the differences", replace(mixed, differences=())),
            (
                "A verdict that only one signer has listed",
                replace(mixed, attestation=lists[0], differences=(no_differences[0], mixed.differences[1])),
            ),
        ],
    }
