"""Certificates of lists of verdicts, which the cases of items and of certificate files share."""

from dataclasses import replace

from sequencer_spec.generators.samples import EXTERNAL, certify, fill, make_list
from sequencer_spec.types.attestation import (
    BundleVerdict,
    ExecutorCertificate,
    ExecutorVote,
    HeartbeatAttestation,
    ListDifference,
    Verdict,
    VerdictList,
    combine_votes,
)


def list_certificates() -> dict[str, dict[str, ExecutorCertificate]]:
    """Return named certificates by the reason for which they are rejected, which is empty for the valid ones."""
    verdicts = [BundleVerdict(EXTERNAL, fill(byte), Verdict.YES, "", (), fill(2)) for byte in range(129)]
    first, second, third = verdicts[:3]
    original = make_list(first, second)
    revised = replace(make_list(third, first), revision=3)
    mixed = combine_votes([_vote(original, seat=0), _vote(revised, seat=2)])
    equal = certify(original)
    heartbeat = certify(HeartbeatAttestation(EXTERNAL, height=9))
    no_difference = ListDifference(revision=0, omitted=())
    selected = certify(make_list(first, second, third)).select([first.bundle_id])
    descending = tuple(ListDifference(0, difference.omitted[::-1]) for difference in selected.differences)
    valid = {
        "A verdict whose omitted digests descend": replace(selected, differences=descending),
        "The common verdict of two different lists": mixed,
        "A list in another order than it was signed in": replace(equal, attestation=make_list(second, first)),
        "A list with empty differences": replace(equal, differences=(no_difference,) * 2),
        "Revision 3 of a list": certify(revised),
        "One verdict of a list of 128": certify(make_list(*verdicts[:128])).select([first.bundle_id]),
    }
    malformed = {
        "One verdict of a list of 129": certify(make_list(*verdicts)).select([first.bundle_id]),
        "A list with two verdicts on one bundle": certify(make_list(first, replace(first, assumption=fill(3)))),
        "A list with a verdict of another rollup": certify(make_list(first, replace(second, rollup=1))),
        "A list with fewer differences than signers": replace(equal, differences=(no_difference,)),
        "A list with more differences than signers": replace(equal, differences=(no_difference,) * 4),
        "A list with a revision and differences": replace(mixed, attestation=replace(make_list(first), revision=1)),
        "A heartbeat with differences": replace(heartbeat, differences=(no_difference,) * 2),
    }
    forged = {
        "A list with differences that lacks a signature": replace(mixed, signatures=mixed.signatures[:1]),
        "A list with swapped differences": replace(mixed, differences=mixed.differences[::-1]),
        "A common verdict without the differences": replace(mixed, differences=()),
        "A verdict that only one signer has listed": replace(
            mixed, attestation=original, differences=(no_difference, mixed.differences[1])
        ),
    }
    return {"": valid, "MALFORMED": malformed, "BAD_SIGNATURE": forged}


def _vote(verdicts: VerdictList, seat: int) -> ExecutorVote:
    (signature,) = certify(verdicts, signers=(seat,)).signatures
    return ExecutorVote(verdicts, seat, signature)
