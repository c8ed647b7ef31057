"""Split rollups: values are proven under the row certified last, outcomes at the height where they fell."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sequencer.crypto.signatures import verify_ed25519
from sequencer.errors import LocalError
from sequencer.execution.proofs import (
    build_inclusion_proof,
    build_list_proof,
    build_message_proof,
    build_receipt,
    build_state_proof_file,
)
from sequencer.light import (
    VerifiedInclusion,
    VerifiedMessage,
    VerifiedReceipt,
    VerifiedState,
    verify_file,
    verify_inclusion,
    verify_list,
    verify_message,
    verify_receipt,
    verify_state_proof,
)
from sequencer.types.attestation import RootAttestation
from sequencer.types.bundle import Bundle, Operation
from sequencer.types.outcome import Status
from sequencer.types.primitives import Digest
from tests.support.execution import ALPHA, BETA, BOB, GAMMA, get_message_id, make_leg, sign_certificate
from tests.support.external_rollups import DELTA, EXTERNAL_GENESIS, ExternalHarness, no_verdict, write_leg, yes_verdict


def make_root(chain: ExternalHarness) -> RootAttestation:
    """Return what delta's executors certify of the newest height."""
    row = chain.engine.get_local_entry(DELTA)
    assert row is not None
    return RootAttestation(DELTA, chain.engine.height, *row[1:])


def prove(chain: ExternalHarness, height: int, key: str, namespace: int = DELTA) -> VerifiedState:
    """Return what a proof of a key at a height says, verified under the newest height's certificate."""
    commitments = chain.get_commitments(height)
    certificate = sign_certificate(commitments[-1], genesis=EXTERNAL_GENESIS)
    data = build_state_proof_file(chain.engine.prove_state(height, namespace, key), commitments, certificate)
    return verify_state_proof(data, EXTERNAL_GENESIS, verify_ed25519)


def get_receipt(chain: ExternalHarness, bundle_id: bytes, ordered: int, decided: int) -> VerifiedReceipt:
    """Return what the receipt of a bundle says, verified."""
    commitments = chain.get_commitments(ordered)
    certificate = sign_certificate(commitments[-1], genesis=EXTERNAL_GENESIS)
    blocks = chain.blocks
    data = build_receipt(blocks[ordered - 1], commitments[1:], certificate, bundle_id, blocks[decided - 1])
    return verify_receipt(data, EXTERNAL_GENESIS, verify_ed25519)


def make_chain(runs: frozenset[int] = frozenset({DELTA})) -> ExternalHarness:
    """Delta holds kv/a = 1 from height 2 on, certified at 4; kv/a = 2 from height 3 on, not certified."""
    chain = ExternalHarness(runs=runs)
    first = chain.bundle(write_leg(DELTA, "a", value=1))
    chain.run(first)
    chain.run(yes_verdict(first))
    statement = make_root(chain) if runs else RootAttestation(DELTA, 2, 2, bytes(32), bytes(32), bytes(32))
    second = chain.bundle(write_leg(DELTA, "a", value=2))
    chain.run(second, yes_verdict(second))
    chain.run(statement)
    return chain


def test_A11_value_of_a_split_rollup_is_the_one_certified_last() -> None:
    """At height 4 the row is that of height 2; before, that of the genesis."""
    chain = make_chain()
    assert chain.get(DELTA, "kv/a") == 2
    view = prove(chain, 4, "kv/a")
    assert (view.namespace, view.value, view.height, view.resolved_height) == (DELTA, 1, 4, 2)
    assert prove(chain, 3, "kv/a").value is None


def test_A11_absence_on_a_split_rollup_is_proven() -> None:
    """Nobody ever wrote kv/b."""
    view = prove(make_chain(), 4, "kv/b")
    assert (view.value, view.resolved_height) == (None, 2)


def test_value_of_a_rollup_that_is_not_executed_here_cannot_be_proven() -> None:
    """A validator says so."""
    with pytest.raises(LocalError, match="rollup 4"):
        make_chain(frozenset()).engine.prove_state(4, DELTA, "kv/a")


def test_row_that_was_certified_wrong_cannot_be_proven_against() -> None:
    """No state held here has that root."""
    chain = ExternalHarness(runs=frozenset({DELTA}))
    chain.run()
    chain.run(replace(make_root(chain), state_root=b"x" * 32))
    with pytest.raises(LocalError, match="256 heights"):
        chain.engine.prove_state(2, DELTA, "kv/a")


@pytest.mark.parametrize("runs", [frozenset[int](), frozenset({DELTA})])
def test_receipt_of_a_bundle_that_waited_has_both_heights(runs: frozenset[int]) -> None:
    """Ordered at 1, committed at 3, on nodes that run delta and that do not."""
    chain = ExternalHarness(runs=runs)
    bundle = chain.bundle(write_leg(ALPHA, "a"), write_leg(DELTA, "a"))
    chain.run(bundle)
    chain.run()
    chain.run(yes_verdict(bundle))
    chain.run()
    view = get_receipt(chain, bundle.id, 1, 3)
    assert (view.status, view.height, view.decided_height, view.rollups) == (Status.COMMIT, 1, 3, (ALPHA, DELTA))


def test_receipts_of_aborts_name_their_reasons() -> None:
    """A certified NO, and nobody's word until the deadline."""
    chain = ExternalHarness()
    refused, forgotten = chain.bundle(write_leg(DELTA, "a")), chain.bundle(write_leg(DELTA, "b"))
    chain.run(refused, forgotten)
    chain.run(no_verdict(refused))
    chain.run_until(12)
    assert get_receipt(chain, refused.id, 1, 2).reason == "NO:delta:TOO_LOW@legs[0].conditions[0]"
    view = get_receipt(chain, forgotten.id, 1, 11)
    assert (view.status, view.reason) == (Status.ABORT, "TIMEOUT:delta")


def test_inclusion_is_proven_while_the_bundle_is_undecided() -> None:
    """It has no outcome yet, so there is no receipt."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(ALPHA, "a"), write_leg(DELTA, "a"))
    block = chain.run(bundle)
    certificate = sign_certificate(block.commitment, genesis=EXTERNAL_GENESIS)
    view = verify_inclusion(build_inclusion_proof(block, (), certificate, 0), EXTERNAL_GENESIS, verify_ed25519)
    assert (view.item_id, view.rollups) == (bundle.id, (ALPHA, DELTA))
    with pytest.raises(LocalError, match="was not decided at height 1"):
        build_receipt(block, (), certificate, bundle.id)


def test_inclusion_of_a_certificate_has_its_kind() -> None:
    """Everybody can see that the executors' word is in the log."""
    chain = ExternalHarness()
    bundle = chain.bundle(write_leg(DELTA, "a"))
    chain.run(bundle)
    block = chain.run(yes_verdict(bundle))
    certificate = sign_certificate(block.commitment, genesis=EXTERNAL_GENESIS)
    view = verify_file(build_inclusion_proof(block, (), certificate, 0), EXTERNAL_GENESIS, verify_ed25519)
    assert isinstance(view, VerifiedInclusion)
    assert (view.kind, view.rollups) == (2, ())


def send(chain: ExternalHarness, source: int, destination: int) -> tuple[Bundle, Digest]:
    """Return a bundle that sends 5 USD of ALICE's to BOB, and its message's id."""
    bundle = chain.bundle(make_leg(source, Operation("send", (destination, "USD", BOB, 5))))
    return bundle, get_message_id(bundle)


def prove_sent(chain: ExternalHarness, source: int, message_id: Digest) -> VerifiedMessage:
    """Return what the proof of a message says, verified under the newest height's certificate."""
    delivery = chain.engine.prove_sent(source, message_id, chain.engine.height)
    assert delivery is not None
    commitments = chain.get_commitments(delivery.height)
    certificate = sign_certificate(commitments[-1], genesis=EXTERNAL_GENESIS)
    data = build_message_proof(chain.blocks[delivery.height - 1], commitments[1:], certificate, delivery)
    return verify_message(data, EXTERNAL_GENESIS, verify_ed25519)


def test_A19_message_of_a_native_rollup_is_proven_also_after_its_delivery() -> None:
    """Sent at 1, delivered at 3; the newest height that holds it is 2."""
    chain = ExternalHarness()
    bundle, message_id = send(chain, ALPHA, BETA)
    chain.run(bundle)
    assert prove_sent(chain, ALPHA, message_id).height == 1
    chain.run()
    delivery = chain.engine.outboxes.prove_message(ALPHA, message_id)
    assert delivery is not None
    chain.run(delivery)
    view = prove_sent(chain, ALPHA, message_id)
    assert (view.message.id, view.message.amount, view.height) == (message_id, 5, 2)


def test_A19_message_of_a_split_rollup_is_proven_under_the_certified_row() -> None:
    """Its executors' row of height 2 is under the exec root from height 3 on."""
    chain = ExternalHarness(runs=frozenset({DELTA}))
    bundle, message_id = send(chain, DELTA, ALPHA)
    chain.run(bundle)
    chain.run(yes_verdict(bundle))
    assert chain.engine.prove_sent(DELTA, message_id, 2) is None
    chain.run(make_root(chain))
    view = prove_sent(chain, DELTA, message_id)
    assert (view.message.source, view.height, view.resolved_height) == (DELTA, 3, 2)


def test_A19_delivery_stands_in_the_lists_of_both_rollups() -> None:
    """Its id is the message's; who asks for all that touched a rollup at a height finds it."""
    chain = ExternalHarness()
    bundle, message_id = send(chain, ALPHA, BETA)
    chain.run(bundle)
    delivery = chain.engine.outboxes.prove_message(ALPHA, message_id)
    assert delivery is not None
    chain.run(delivery)
    view = get_receipt(chain, message_id, 2, 2)
    assert (view.bundle_id, view.status, view.rollups, view.index) == (message_id, Status.COMMIT, (BETA, ALPHA), 0)
    certificate = sign_certificate(chain.blocks[1].commitment, genesis=EXTERNAL_GENESIS)
    for rollup in (ALPHA, BETA):
        listed = verify_list(
            build_list_proof(chain.blocks[1], (), certificate, rollup), EXTERNAL_GENESIS, verify_ed25519
        )
        assert listed.item_ids == (message_id,)


@pytest.mark.parametrize("place", [0, 1])
def test_A19_forged_delivery_stands_under_another_id_than_the_true_one(place: int) -> None:
    """Before or after it in the block: the true one is provable, and nothing says that it went elsewhere."""
    chain = ExternalHarness()
    bundle, message_id = send(chain, ALPHA, BETA)
    chain.run(bundle)
    delivery = chain.engine.outboxes.prove_message(ALPHA, message_id)
    assert delivery is not None
    items = [delivery]
    items.insert(place, replace(delivery, message=replace(delivery.message, destination=GAMMA, amount=2**63)))
    block = chain.run(*items)
    assert get_receipt(chain, message_id, 2, 2).rollups == (BETA, ALPHA)
    certificate = sign_certificate(block.commitment, genesis=EXTERNAL_GENESIS)
    listed = verify_list(build_list_proof(block, (), certificate, GAMMA), EXTERNAL_GENESIS, verify_ed25519)
    assert message_id not in listed.item_ids


def test_A19_refused_copy_of_a_delivery_has_the_places_of_the_true_one() -> None:
    """As with a bundle that is ordered twice: the id says what the legs are, whatever proves the message."""
    chain = ExternalHarness()
    bundle, message_id = send(chain, ALPHA, BETA)
    chain.run(bundle)
    delivery = chain.engine.outboxes.prove_message(ALPHA, message_id)
    assert delivery is not None
    block = chain.run(replace(delivery, height=99), delivery)
    view = get_receipt(chain, message_id, 2, 2)
    assert (view.index, view.rollups, view.leg_positions) == (1, (BETA, ALPHA), (1, 1))
    certificate = sign_certificate(block.commitment, genesis=EXTERNAL_GENESIS)
    copy = verify_inclusion(build_inclusion_proof(block, (), certificate, 0), EXTERNAL_GENESIS, verify_ed25519)
    assert (copy.item_id, copy.rollups, copy.leg_positions) == (message_id, (BETA, ALPHA), (0, 0))
