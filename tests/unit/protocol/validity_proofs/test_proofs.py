"""The verification of recorded folds and aggregates."""

import random
from collections.abc import Callable, Sequence

import pytest
from msgspec.structs import replace

from sequencer.protocol import native
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.validity_proofs import proofs
from sequencer.protocol.validity_proofs.keys import AGGREGATE_KEY, FOLD_KEY
from sequencer.protocol.validity_proofs.poseidon import FIELD_ORDER, pack
from sequencer.protocol.validity_proofs.proofs import Transition, verify_transitions
from sequencer.protocol.validity_proofs.step import Payment, extend_void_chain
from tests.support.core.external_rollups import DELTA, EPSILON
from tests.support.errors import raises
from tests.support.validity import (
    AGGREGATE_PATH,
    EPSILON_STEPS,
    FIRST_STEPS,
    FOLD_PATH,
    LATER_STEPS,
    make_ledger,
    make_transition,
)

FOLD = FOLD_PATH.read_bytes()
AGGREGATE = AGGREGATE_PATH.read_bytes()
TRANSFER, SEND, UNFUNDED_SEND = FIRST_STEPS


def list_aggregated() -> list[Transition]:
    return [make_transition(DELTA, FIRST_STEPS, LATER_STEPS), make_transition(EPSILON, (), EPSILON_STEPS)]


def assert_fold_is_refused(transition: Transition) -> None:
    """The fold must fail as it is, and also with the false statement as its public inputs."""
    with raises(VerificationError, "validity.statement"):
        verify_transitions(FOLD, [transition])
    with raises(VerificationError, "validity.proof"):
        verify_transitions(FOLD[:-96] + b"".join(transition) + FOLD[-32:], [transition])


def test_Z5_fold_of_two_batches_is_accepted() -> None:
    verify_transitions(FOLD, [make_transition(DELTA, (), FIRST_STEPS)])


def test_Z7_aggregate_of_two_rollups_is_accepted() -> None:
    verify_transitions(AGGREGATE, list_aggregated())


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param([TRANSFER, SEND, UNFUNDED_SEND, *LATER_STEPS], id="skipped"),
        pytest.param([TRANSFER, UNFUNDED_SEND], id="invented"),
        pytest.param([SEND, TRANSFER, UNFUNDED_SEND], id="reordered"),
        pytest.param([TRANSFER, TRANSFER, SEND, UNFUNDED_SEND], id="repeated"),
        pytest.param([replace(TRANSFER, amount=101), SEND, UNFUNDED_SEND], id="altered"),
    ],
)
def test_Z3_fold_is_refused_if_the_log_has_other_steps(steps: Sequence[Payment]) -> None:
    ledger = make_ledger(DELTA, FIRST_STEPS)
    last = replace(ledger.state, step_chain=make_ledger(DELTA, steps).state.step_chain)
    assert_fold_is_refused(make_transition(DELTA, (), ())._replace(last=last.compute_digest(ledger.domain)))


@pytest.mark.parametrize("void_steps", [[], [1], [1, 2], [2, 2]])
def test_Z4_fold_is_refused_with_a_hidden_or_invented_void(void_steps: list[int]) -> None:
    ledger = make_ledger(DELTA, FIRST_STEPS)
    chain = ZERO_DIGEST
    assert ledger.void_steps == [2]
    for number in void_steps:
        chain = extend_void_chain(chain, number)
    last = replace(ledger.state, void_chain=chain).compute_digest(ledger.domain)
    assert_fold_is_refused(make_transition(DELTA, (), ())._replace(last=last))


def test_Z5_fold_is_refused_for_another_rollup_network_or_start() -> None:
    assert_fold_is_refused(make_transition(EPSILON, (), FIRST_STEPS))
    assert_fold_is_refused(make_transition(DELTA, (), FIRST_STEPS, network_id=bytes(32)))
    assert_fold_is_refused(make_transition(DELTA, FIRST_STEPS, FIRST_STEPS))


def test_Z5_valid_fold_that_names_another_key_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proofs, "FOLD_KEY_DIGEST", ZERO_DIGEST)
    with raises(VerificationError, "validity.statement"):
        verify_transitions(FOLD, [make_transition(DELTA, (), FIRST_STEPS)])


def test_proof_is_refused_under_the_key_of_the_other_circuit() -> None:
    assert native.extension.verify_proof(AGGREGATE_KEY, FOLD) is None
    assert native.extension.verify_proof(FOLD_KEY, AGGREGATE) is None


def test_Z7_aggregate_is_refused_for_other_rollups_or_another_order() -> None:
    delta, epsilon = list_aggregated()
    for transitions in ([epsilon, delta], [delta], [epsilon], [delta, epsilon, delta]):
        with raises(VerificationError, "validity.statement"):
            verify_transitions(AGGREGATE, transitions)
    for transitions in ([], [delta, *[epsilon] * 4]):
        with raises(VerificationError, "validity.count"):
            verify_transitions(AGGREGATE, transitions)


@pytest.mark.parametrize("proof", [b"", FOLD[:-1], FOLD + b"\0", FOLD + FOLD[-96:], bytes(len(FOLD))], ids=len)
def test_truncated_or_extended_proof_is_refused(proof: bytes) -> None:
    assert native.extension.verify_proof(FOLD_KEY, proof) is None


def test_proof_with_an_unreduced_field_element_is_refused() -> None:
    """The proof of work is the only element that is small enough to have a second encoding."""
    offset = len(FOLD) - 96 - 8 - 8
    nonce = int.from_bytes(FOLD[offset : offset + 8], "little")
    if nonce + FIELD_ORDER >= 2**64:
        pytest.fail("record the proofs again, because this nonce has no second encoding")
    assert (
        native.extension.verify_proof(FOLD_KEY, FOLD[:offset] + pack(nonce + FIELD_ORDER) + FOLD[offset + 8 :]) is None
    )


MUTATIONS: list[Callable[[random.Random, bytes], bytes]] = [
    lambda rng, rest: bytes([rest[0] ^ 1 << rng.randrange(8)]) + rest[1:],
    lambda rng, rest: bytes([rest[0] ^ rng.randrange(1, 256)]) + rest[1:],
    lambda rng, rest: b"\xff" * 8 + rest[8:],
    lambda rng, rest: rest[rng.choice([1, 8, 32]) :],
    lambda rng, rest: rng.randbytes(rng.choice([1, 8, 32])) + rest,
    lambda rng, rest: rng.randbytes(len(rest)),
]


@pytest.mark.parametrize("count", [30, pytest.param(2_500, marks=pytest.mark.release)])
@pytest.mark.parametrize(("key", "proof"), [(FOLD_KEY, FOLD), (AGGREGATE_KEY, AGGREGATE)], ids=["fold", "aggregate"])
def test_mutated_proofs_are_refused_without_a_panic(
    key: bytes, proof: bytes, count: int, capfd: pytest.CaptureFixture[str]
) -> None:
    rng = random.Random(count)
    for _ in range(count):
        offset = rng.choice([rng.randrange(len(proof)), len(proof) - 1 - rng.randrange(2_000)])
        mutated = proof[:offset] + rng.choice(MUTATIONS)(rng, proof[offset:])
        assert mutated == proof or native.extension.verify_proof(key, mutated) is None
    assert capfd.readouterr().err == ""
