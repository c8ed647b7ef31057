"""Tests of `seq_getBundleReceipt`."""

import dataclasses
from typing import Any

import pytest
from msgspec import structs

from sequencer.api.encoding import to_hex, to_json
from sequencer.execution.engine.explanations import AncestorWait
from sequencer.node.rpc.bundle_trace import BundleTrace, OrderedCertificate
from sequencer.node.rpc.methods.bundles import make_bundle_receipt
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.items.attestation import BundleVerdict, Verdict, VerdictList
from sequencer.protocol.items.bundle import AtLeast, Bundle, Leg
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.light import verify_receipt
from sequencer.protocol.results.executed import Decision, RollupVerdict, VerdictSource
from tests.integration.rpc.conftest import RunningServer
from tests.support.core.execution import ALICE as PAYER
from tests.support.core.execution import ALPHA
from tests.support.core.external_rollups import DELTA, EXTERNAL_GENESIS, sign_attestation
from tests.support.rpc_backend import ALICE, make_transfer

GOLD = f"balance/gold/{ALICE.public_key.hex()}"


async def get_receipt(server: RunningServer, signed: SignedBundle) -> Any:
    return await server.result("seq_getBundleReceipt", {"id": to_hex(signed.id)})


async def submit(server: RunningServer, signed: SignedBundle) -> None:
    await server.result("seq_sendBundle", {"transaction": {"item": to_hex(signed.item_bytes)}})


async def test_receipt_progresses_from_unknown_to_pending_to_committed_to_final(server: RunningServer) -> None:
    signed = make_transfer(server.node.amended_genesis, 0)
    responses = [await get_receipt(server, signed)]
    await submit(server, signed)
    responses.append(await get_receipt(server, signed))
    server.node.advance(is_certified=False)
    responses.append(await get_receipt(server, signed))
    server.node.certify(1)
    responses.append(await get_receipt(server, signed))
    assert [entry["status"] for entry in responses] == ["unknown", "pending", "committed", "committed"]
    assert [entry["ordered_at"] for entry in responses] == [None, None] + [{"height": 1, "index": 0}] * 2
    assert [entry["decided_at"] for entry in responses] == [None, None] + [{"height": 1}] * 2
    assert [entry["is_final"] for entry in responses] == [False, False, False, True]
    assert [entry["sequence"] for entry in responses] == [None, 0, 0, 0]
    verified = verify_receipt(bytes.fromhex(responses[3]["proof"][2:]), server.node.amended_genesis, verify_ed25519)
    (leg,) = responses[3]["legs"]
    assert (verified.status, verified.bundle_id, leg["position"]) == (Status.COMMIT, signed.id, 0)
    assert leg["roots"]["resolved_height"] == 1


async def test_aborted_bundle_reports_expected_and_actual_on_the_failing_leg(server: RunningServer) -> None:
    signed = make_transfer(server.node.amended_genesis, 0, conditions=(AtLeast(GOLD, 5_000),))
    await submit(server, signed)
    server.node.advance()
    response = await get_receipt(server, signed)
    (leg,) = response["legs"]
    assert (response["status"], response["reason"]) == ("aborted", "NO:alpha:TOO_LOW@legs[0].conditions[0]")
    assert (leg["expected"], leg["actual"]) == ("at least 5000", "1000")


def make_external_trace() -> BundleTrace:
    """Return a trace in which alpha votes yes, and delta certifies a yes on a wrong assumption and then a no."""
    legs = (Leg(ALPHA, PAYER, (), (), None), Leg(DELTA, PAYER, (), (), None))
    bundle = Bundle(EXTERNAL_GENESIS.network_id, PAYER, 0, 0, 0, 2**40, (), legs)
    yes = BundleVerdict(DELTA, bundle.id, Verdict.YES, "", (), bytes(32))
    no = BundleVerdict(DELTA, bundle.id, Verdict.NO, "TOO_LOW@legs[1].conditions[0]", (), bytes(31) + b"\x01")
    reason = f"NO:delta:{no.reason}"
    verdicts = (
        RollupVerdict(ALPHA, Verdict.YES, "", VerdictSource.EMBEDDED),
        RollupVerdict(DELTA, Verdict.NO, no.reason, VerdictSource.CERTIFICATE),
    )
    accepted = ItemResult(4, bytes(32), Status.COMMIT, "", 0)
    return BundleTrace(
        bundle.id,
        bundle,
        7,
        ItemResult(2, bundle.id, Status.ABORT, reason, 12),
        9,
        decision=Decision(bundle.id, 7, 2, Status.ABORT, reason, 12, verdicts),
        certificates=(
            OrderedCertificate(8, 4, bytes(32), sign_attestation(yes, (0, 1)), yes, accepted),
            OrderedCertificate(9, 4, bytes(32), sign_attestation(no, (0, 2)), no, accepted),
        ),
    )


def test_external_leg_lists_the_signers_of_the_certificate_that_counted() -> None:
    response: Any = to_json(make_bundle_receipt(make_external_trace(), None, EXTERNAL_GENESIS, {}))
    alpha, delta = response["legs"]
    assert (alpha["verdict"], alpha["source"], alpha["signers"]) == ("yes", "embedded", None)
    assert (delta["verdict"], delta["source"], delta["signers"]) == ("no", "certificate", ["executor-0", "executor-2"])
    assert [(entry["height"], entry["verdict"]) for entry in response["certificates"]] == [(8, "yes"), (9, "no")]
    assert (response["ordered_at"], response["decided_at"]) == ({"height": 7, "index": 2}, {"height": 9})


def order_yes(trace, height, *, is_early, signers=(0, 1), others=0, reason=""):
    """Return delta's YES on the bundle, in a certificate at index 0 that also lists `others` further bundles."""
    yes = BundleVerdict(DELTA, trace.bundle_id, Verdict.YES, "", (), bytes(32))
    further = [structs.replace(yes, bundle_id=bytes([number]) * 32) for number in range(others)]
    certificate = sign_attestation(VerdictList(DELTA, 0 if is_early else 7, 0, 0, (yes, *further)), signers)
    result = ItemResult(0, bytes(32), Status.INADMISSIBLE if reason else Status.COMMIT, reason, 0)
    return OrderedCertificate(height, 0, bytes(32), certificate, yes, result, is_early)


def make_committed_trace(*certificates, **fields):
    """Return the response for a commit. Each of the `certificates` is a height and the options of `order_yes`."""
    trace = make_external_trace()
    verdicts = (trace.decision.verdicts[0], RollupVerdict(DELTA, Verdict.YES, "", VerdictSource.CERTIFICATE))
    decision = Decision(trace.bundle_id, 7, 2, Status.COMMIT, "", 12, verdicts)
    ordered = tuple(order_yes(trace, height, **options) for height, options in certificates)
    trace = dataclasses.replace(trace, decision=decision, certificates=ordered, **fields)
    return to_json(make_bundle_receipt(trace, None, EXTERNAL_GENESIS, {}))


EARLY = {"is_early": True}
ORDINARY = {"is_early": False}
OTHER_SIGNERS = {"signers": (1, 2)}


@pytest.mark.parametrize(
    ("certificates", "path", "accepted"),
    [
        pytest.param([(7, EARLY)], "early", [True], id="before its bundle"),
        pytest.param([(8, EARLY | {"others": 1})], "early", [True], id="in the next block"),
        pytest.param([(7, EARLY), (8, ORDINARY | OTHER_SIGNERS)], "early", [True, True], id="before a needless one"),
        pytest.param([(8, ORDINARY)], "missing", [True], id="none"),
        pytest.param([(7, EARLY | {"reason": "STALE"}), (8, ORDINARY)], "stale", [False, True], id="rejected"),
        pytest.param(
            [(7, EARLY | OTHER_SIGNERS | {"others": 1}), (8, ORDINARY)], "stale", [False, True], id="skipped in a list"
        ),
        pytest.param(
            [(8, ORDINARY), (8, EARLY | OTHER_SIGNERS | {"others": 1})], "missing", [True, False], id="too late"
        ),
    ],
)
def test_A9f_trace_shows_whether_an_early_verdict_counted(certificates, path, accepted):
    response = make_committed_trace(*certificates)
    assert response["verdict_path"] == path
    assert [entry["accepted"] for entry in response["certificates"]] == accepted
    assert response["legs"][1]["signers"] == ["executor-0", "executor-1"]


@pytest.mark.parametrize(
    ("fields", "path"),
    [
        ({"waits": (AncestorWait(DELTA, bytes(32)),)}, "conflict"),
        ({"waits": (AncestorWait(ALPHA, bytes(32)),)}, "missing"),
        ({"is_decrypted": True}, "encrypted"),
        ({"precedes_early_verdicts": True}, None),
    ],
)
def test_trace_gives_only_a_reason_that_concerns_the_ordinary_verdict(fields, path):
    assert make_committed_trace((8, ORDINARY), **fields)["verdict_path"] == path


def test_trace_that_lacks_the_certificate_names_no_path():
    assert make_committed_trace()["verdict_path"] is None
