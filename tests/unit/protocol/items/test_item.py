"""Decoding and stateless checks of bundles, executor certificates and message deliveries."""

import tracemalloc
from dataclasses import fields, replace

import pytest

from sequencer.protocol.codec import U64_MAX, convert, decode, encode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorCertificate,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
)
from sequencer.protocol.items.bundle import Argument, Bundle, Leg, NonceIs, Operation, OutputReference
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import CheckedItem, compute_item_id
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.items.transfer import Transfer
from tests.support.core.execution import ALICE, ALPHA, BETA, BOB, make_leg
from tests.support.core.executors import make_list
from tests.support.core.external_rollups import (
    DELTA,
    EPSILON,
    EXECUTOR_SIGNERS,
    burn,
    check,
    check_legs,
    mint,
    sign_attestation,
)
from tests.support.errors import raises

VERDICT = make_list(BundleVerdict(DELTA, b"b" * 32, Verdict.YES, "", (), b"a" * 32))
HEARTBEAT = HeartbeatAttestation(DELTA, 7)
ROOT = RootAttestation(DELTA, 7, 6, b"s" * 32, b"r" * 32)
TRANSFER = Transfer(ALPHA, DELTA, "USD", ALICE, ALICE, 5, b"b" * 32, 0, 1)
CERTIFICATE = sign_attestation(ROOT)
OUT = OutputReference(0, "out")
VALUE = OutputReference(1, "value")


def get_rejection(checked: CheckedItem) -> tuple[Reason, str]:
    assert isinstance(checked, Rejection)
    return checked.reason, checked.path


def leg_using(rollup: int, *references: OutputReference) -> Leg:
    return make_leg(rollup, *(Operation("transfer", ("USD", ALICE, reference)) for reference in references))


@pytest.mark.parametrize(
    ("certificate", "reason", "path"),
    [
        (sign_attestation(ROOT, (2,)), Reason.BAD_SIGNATURE, "item.body.signers"),
        (replace(CERTIFICATE, signers=(), signatures=()), Reason.BAD_SIGNATURE, "item.body.signers"),
        (replace(CERTIFICATE, signers=(0, 3)), Reason.BAD_SIGNATURE, "item.body.signers"),
        (replace(CERTIFICATE, signers=(0, 1, 2)), Reason.BAD_SIGNATURE, "item.signatures"),
        (replace(CERTIFICATE, signers=(0, 2)), Reason.BAD_SIGNATURE, "item.signatures[1]"),
        (replace(CERTIFICATE, signatures=CERTIFICATE.signatures[::-1]), Reason.BAD_SIGNATURE, "item.signatures[0]"),
        (replace(CERTIFICATE, attestation=replace(ROOT, height=8)), Reason.BAD_SIGNATURE, "item.signatures[0]"),
        (
            replace(CERTIFICATE, attestation=replace(ROOT, rollup=ALPHA)),
            Reason.UNKNOWN_ROLLUP,
            "item.body.attestation.rollup",
        ),
        (
            replace(CERTIFICATE, attestation=replace(ROOT, rollup=9)),
            Reason.UNKNOWN_ROLLUP,
            "item.body.attestation.rollup",
        ),
        (replace(CERTIFICATE, attestation=replace(ROOT, rollup=EPSILON)), Reason.BAD_SIGNATURE, "item.body.signers"),
    ],
)
def test_A9_certificate_with_invalid_signers_signatures_or_rollup_is_rejected(
    certificate: ExecutorCertificate, reason: Reason, path: str
) -> None:
    assert get_rejection(check(certificate.item_bytes)) == (reason, path)


@pytest.mark.parametrize(
    ("item", "path"),
    [
        (encode((4, (ROOT.to_fields(), b"\x03\x00", ()), CERTIFICATE.signatures)), "item.body.signers"),
        (encode((3, (ROOT.to_fields(), b"\x03", ()), CERTIFICATE.signatures)), "item.body.attestation"),
        (encode((4, (ROOT.to_fields(),), CERTIFICATE.signatures)), "item.body"),
        (encode((2, b"body", ())), "item.body"),
    ],
)
def test_malformed_item_is_rejected_at_the_invalid_field(item: bytes, path: str) -> None:
    assert get_rejection(check(item)) == (Reason.MALFORMED, path)


@pytest.mark.parametrize(
    "argument", [0, U64_MAX, "é" * 64, b"", bytes(1_024), OUT], ids=lambda value: type(value).__name__
)
def test_operation_argument_round_trips(argument: Argument) -> None:
    operation = Operation("call", (argument,))
    assert decode(encode(operation), Operation, "operation") == operation


@pytest.mark.parametrize(
    "argument", [-1, True, 1.0, None, {}, "é" * 65, bytes(1_025), (0,)], ids=lambda value: type(value).__name__
)
def test_operation_argument_of_wrong_type_or_size_is_rejected(argument: object) -> None:
    with raises(DecodeError, "operation.arguments[1]"):
        convert(("call", (0, argument)), Operation, "operation")


@pytest.mark.parametrize(
    ("sequence", "nonce", "path"),
    [(U64_MAX, U64_MAX - 1, "bundle.sequence"), (U64_MAX - 1, U64_MAX, "bundle.legs[0].conditions[0].nonce")],
)
def test_A6_counter_that_cannot_be_incremented_is_rejected(sequence: int, nonce: int, path: str) -> None:
    leg = make_leg(ALPHA, conditions=(NonceIs(ALICE, nonce),))
    with raises(DecodeError, path):
        convert(Bundle(bytes(32), ALICE, 0, sequence, 0, 9, (), (leg,)), Bundle, "bundle")


def test_A19b_delivery_in_a_batch_is_rejected() -> None:
    assert get_rejection(check(TRANSFER.item_bytes)) == (Reason.UNKNOWN_KIND, "item.kind")


def test_transfer_id_covers_every_field() -> None:
    other = Transfer(BETA, EPSILON, "ETH", BOB, BOB, 6, b"c" * 32, 1, 2)
    changed = [replace(TRANSFER, **{field.name: getattr(other, field.name)}) for field in fields(TRANSFER)]
    assert len({each.id for each in (TRANSFER, *changed)}) == 1 + len(changed) == 10


def test_certificates_with_different_signers_have_different_item_ids() -> None:
    items = [sign_attestation(ROOT, signers).item_bytes for signers in ((0, 1), (1, 2))]
    assert len({compute_item_id(item, check(item)) for item in items}) == 2


@pytest.mark.parametrize(
    ("legs", "path"),
    [
        ((make_leg(ALPHA, mint(5)),), "item.body.legs"),
        ((make_leg(ALPHA, burn(5)),), "item.body.legs"),
        ((make_leg(ALPHA, burn(5)), make_leg(BETA, mint(6))), "item.body.legs"),
        ((make_leg(ALPHA, burn(5)), make_leg(BETA, mint(5, "ETH"))), "item.body.legs"),
        ((make_leg(BETA), make_leg(BETA, burn(OUT)), make_leg(ALPHA, mint(OUT), mint(OUT))), "item.body.legs"),
        ((make_leg(BETA), make_leg(BETA), make_leg(ALPHA, burn(OUT), mint(VALUE))), "item.body.legs"),
        ((make_leg(BETA), make_leg(ALPHA, burn(5)), make_leg(ALPHA, mint(OUT))), "item.body.legs"),
        ((make_leg(ALPHA, burn(5), Operation("mint", ("USD", 5))),), "item.body.legs[0].operations[1]"),
        ((make_leg(ALPHA, Operation("burn", (b"USD", 5)), mint(5)),), "item.body.legs[0].operations[0]"),
        ((make_leg(ALPHA, Operation("burn", ("USD", "5")), mint(5)),), "item.body.legs[0].operations[0]"),
    ],
)
def test_A20_bundle_with_unbalanced_or_malformed_burns_and_mints_is_rejected(legs: tuple[Leg, ...], path: str) -> None:
    assert get_rejection(check_legs(*legs)) == (Reason.UNBALANCED, path)


@pytest.mark.parametrize(
    "legs",
    [
        (
            leg_using(DELTA),
            leg_using(ALPHA, OutputReference(0, "a")),
            leg_using(ALPHA, OutputReference(1, "a")),
            leg_using(EPSILON, OutputReference(2, "a")),
        ),
        (leg_using(DELTA), leg_using(DELTA, OutputReference(0, "a"))),
        (leg_using(DELTA), leg_using(EPSILON), leg_using(ALPHA, OutputReference(0, "a"), OutputReference(1, "a"))),
        (
            leg_using(ALPHA),
            leg_using(BETA, OutputReference(0, "a")),
            leg_using(ALPHA, OutputReference(1, "a")),
            leg_using(DELTA, OutputReference(2, "a")),
        ),
    ],
)
def test_A15b_references_without_a_cycle_through_an_external_rollup_are_accepted(legs: tuple[Leg, ...]) -> None:
    assert isinstance(check_legs(*(replace(leg, access=()) for leg in legs)), SignedBundle)


@pytest.mark.parametrize(
    "legs",
    [
        (leg_using(DELTA), leg_using(EPSILON, OutputReference(0, "a")), leg_using(DELTA, OutputReference(1, "a"))),
        (
            leg_using(DELTA),
            leg_using(EPSILON),
            leg_using(DELTA, OutputReference(1, "a")),
            leg_using(EPSILON, OutputReference(0, "a")),
        ),
        (leg_using(DELTA), leg_using(ALPHA, OutputReference(0, "a")), leg_using(DELTA, OutputReference(1, "a"))),
        (leg_using(ALPHA), leg_using(DELTA, OutputReference(0, "a")), leg_using(ALPHA, OutputReference(1, "a"))),
    ],
)
def test_A15b_reference_cycle_through_an_external_rollup_is_rejected(legs: tuple[Leg, ...]) -> None:
    assert get_rejection(check_legs(*legs)) == (Reason.BAD_REFERENCE, "item.body.legs")


def test_A9_certificate_signed_by_another_rollups_executor_is_rejected() -> None:
    certificate = sign_attestation(HeartbeatAttestation(EPSILON, 7), (0,))
    assert get_rejection(check(certificate.item_bytes)) == (Reason.BAD_SIGNATURE, "item.signatures[0]")
    assert EXECUTOR_SIGNERS[3].public_key != EXECUTOR_SIGNERS[0].public_key


@pytest.mark.parametrize("attestation", [VERDICT, HEARTBEAT, ROOT])
def test_A9_certificate_with_any_corrupted_byte_is_rejected(
    attestation: Attestation,
) -> None:
    item = sign_attestation(attestation).item_bytes
    for offset in range(len(item)):
        corrupted = item[:offset] + bytes([item[offset] ^ 0x01]) + item[offset + 1 :]
        assert isinstance(check(corrupted), Rejection), offset


def test_counting_references_retains_no_memory_per_reference() -> None:
    """Bundles can wait in the mempool without paying, together with their cached properties."""
    leg = Leg(1, bytes(32), (), (Operation("a", (OutputReference(0, "a"),) * 8),) * 64, None)
    bundle = Bundle(bytes(32), bytes(32), 0, 0, 0, 0, (), (leg,) * 16)
    tracemalloc.start()
    try:
        assert (bundle.has_references, bundle.work) == (True, 769)
        retained_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert retained_bytes < 8 * 8_192


@pytest.mark.parametrize("signers", [(ALICE,), (ALICE, BOB)])
def test_A17_size_of_a_checked_bundle_is_that_of_its_encoding(signers) -> None:
    bundle = check_legs(*(make_leg(ALPHA, signer=signer) for signer in signers)).bundle
    assert bundle.size == len(encode(bundle)) + 64 * len(signers)
