"""A reader of a data rollup detects every way in which a node can misreport a height."""

from dataclasses import replace

import pytest

from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.light.data import Publication
from sequencer.protocol.results.data_proof import AbortedBundle, CommittedBundle, DataProof
from tests.support.core.data_rollups import FEED, NEWS, DataHarness, data_leg
from tests.support.core.execution import ALICE, ALPHA, BALANCE, BOB, make_leg, transfer
from tests.support.core.external_rollups import DELTA, write_leg

CHAIN = DataHarness()
CHAIN.run()
EARLIER_PROOF = CHAIN.prove()
AB = data_leg(b"a", b"b")
FOREIGN = data_leg(b"x", rollup=NEWS)
C = data_leg(b"c")
BUNDLES = (
    CHAIN.bundle(AB, FOREIGN, C),
    CHAIN.bundle(data_leg(b"aborted"), make_leg(ALPHA, transfer(BOB, BALANCE + 1))),
    CHAIN.bundle(data_leg(b"d")),
    CHAIN.bundle(data_leg(b"pending"), write_leg(DELTA, "a")),
    CHAIN.make_bundle(data_leg(b"inadmissible"), sequence=99),
)
CHAIN.run(*BUNDLES, BUNDLES[2])
FIRST, FAILED, LAST, PENDING, INADMISSIBLE = (CommittedBundle.from_bundle(bundle, FEED) for bundle in BUNDLES)
ABORTED = AbortedBundle(BUNDLES[1].id, (0,))
PROOF = CHAIN.prove()

Bundles = tuple[CommittedBundle | AbortedBundle, ...]


def with_legs(*legs: Leg | bytes) -> Bundles:
    return replace(FIRST, legs=legs), ABORTED, LAST


def with_entries(*entries: bytes) -> Bundles:
    return with_legs(data_leg(*entries), FOREIGN.digest, C)


FORGERIES: dict[str, Bundles] = {
    "omits everything": (),
    "omits the first bundle": (ABORTED, LAST),
    "omits the last bundle": (FIRST, ABORTED),
    "omits a leg": with_legs(AB, FOREIGN.digest),
    "omits an entry": with_entries(b"a"),
    "hides a leg behind its digest": with_legs(AB, FOREIGN.digest, C.digest),
    "reports a commit as an abort": (FIRST, ABORTED, AbortedBundle(BUNDLES[2].id, (0,))),
    "reports an abort as a commit": (FIRST, FAILED, LAST),
    "reorders bundles": (LAST, ABORTED, FIRST),
    "reorders legs": with_legs(C, FOREIGN.digest, AB),
    "reorders entries": with_entries(b"b", b"a"),
    "alters an entry": with_entries(b"a", b"B"),
    "alters the boundary of entries": with_entries(b"ab"),
    "alters the signer": with_legs(replace(AB, signer=BOB), FOREIGN.digest, C),
    "injects an entry": with_entries(b"a", b"b", b"z"),
    "injects the leg of another rollup": with_legs(AB, FOREIGN, C),
    "injects a duplicate": (FIRST, ABORTED, LAST, LAST),
    "injects a pending bundle": (FIRST, ABORTED, LAST, PENDING),
    "injects an inadmissible bundle": (FIRST, ABORTED, LAST, INADMISSIBLE),
}


def get_failed_check(proof: DataProof) -> str | None:
    with pytest.raises(VerificationError) as caught:
        CHAIN.verify(proof)
    return caught.value.check


def test_A23b_honest_proof_yields_only_the_committed_legs_of_the_rollup() -> None:
    assert PROOF.bundles == with_entries(b"a", b"b")
    assert CHAIN.verify(PROOF) == (
        Publication(BUNDLES[0].id, 0, ALICE, (b"a", b"b")),
        Publication(BUNDLES[0].id, 2, ALICE, (b"c",)),
        Publication(BUNDLES[2].id, 0, ALICE, (b"d",)),
    )


@pytest.mark.parametrize("forgery", FORGERIES)
def test_A23b_forged_list_is_detected(forgery: str) -> None:
    assert get_failed_check(replace(PROOF, bundles=FORGERIES[forgery])) == "data.bundles"


def test_A23b_absence_with_a_forged_receipt_root_is_detected() -> None:
    roots = PROOF.roots._replace(receipt_root=compute_root(()))
    assert get_failed_check(DataProof(roots, PROOF.path, ())) == "data.roots"


def test_A23b_proof_of_another_height_or_rollup_is_detected() -> None:
    assert [get_failed_check(EARLIER_PROOF), get_failed_check(CHAIN.prove(NEWS))] == ["data.roots", "data.rollup"]
