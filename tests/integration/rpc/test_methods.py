"""Tests of the JSON that each method returns, using the real server and execution engine."""

from dataclasses import replace
from typing import Any

import httpx
import pytest
import trio
from msgspec import structs

from sequencer.api.encoding import to_hex
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.methods import state as state_methods
from sequencer.protocol.chain.genesis import GenesisExecutor, RollupKind
from sequencer.protocol.codec import decode_untyped
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.attestation import (
    BundleVerdict,
    ExecutorCertificate,
    Verdict,
    compute_assumption,
    compute_attestation_signing_bytes,
)
from sequencer.protocol.items.bundle import AtLeast, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.leaves import encode_namespace_entry
from sequencer.protocol.items.outcome import OutcomeLeaf, Reason, Rejection, Status
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.light import (
    VerifiedAbsence,
    VerifiedCertificate,
    VerifiedFile,
    VerifiedInclusion,
    VerifiedList,
    VerifiedReceipt,
    verify_evidence,
    verify_file,
    verify_receipt,
    verify_state_proof,
)
from sequencer.protocol.state.state_proof import StateProof
from tests.integration.rpc.conftest import RunningServer, serve
from tests.support.core.executors import make_list
from tests.support.core.external_rollups import EXTERNAL_GENESIS
from tests.support.rpc_backend import (
    ALICE,
    BOB,
    InMemoryBackend,
    make_evidence,
    make_genesis,
    make_transfer,
    transaction_to_json,
)

GOLD = f"balance/gold/{ALICE.public_key.hex()}"


async def get(server: RunningServer, method: str, **parameters: object) -> Any:
    return await server.result(method, parameters)


async def send(server: RunningServer, *amounts: int, **options: Any) -> list[str]:
    """Submit Alice's transfers, execute them in one block and return their ids."""
    genesis = server.node.amended_genesis
    start = server.node.engine.admission.get_sequence(ALICE.public_key, 0)
    signed = [make_transfer(genesis, start + index, amount, **options) for index, amount in enumerate(amounts)]
    items = [{"item": to_hex(entry.item_bytes)} for entry in signed]
    response = await get(server, "seq_sendTransactions", transactions=items)
    assert [entry["status"] for entry in response["results"]] == ["accepted"] * len(amounts)
    server.node.advance()
    return [to_hex(entry.id) for entry in signed]


async def test_object_form_is_submitted_as_the_canonical_item(server: RunningServer) -> None:
    signed = make_transfer(server.node.amended_genesis, 0)
    form = transaction_to_json(signed, server.node.amended_genesis)
    response = await get(server, "seq_sendBundle", transaction=form)
    assert response == {"id": to_hex(signed.id), "status": "accepted"}
    assert server.node.pending[0][0] == signed.item_bytes


async def test_receipt_progresses_from_unknown_to_pending_to_final(server: RunningServer) -> None:
    signed = make_transfer(server.node.amended_genesis, 0)
    states = []
    for step in ("nothing", "sent", "executed", "certified"):
        if step == "sent":
            await get(server, "seq_sendTransaction", transaction={"item": to_hex(signed.item_bytes)})
        elif step == "executed":
            server.node.advance(is_certified=False)
        elif step == "certified":
            server.node.certify(1)
        receipt = await get(server, "seq_getTransactionReceipt", id=to_hex(signed.id))
        states.append((receipt["status"], receipt["is_final"]))
    assert states == [("unknown", False), ("pending", False), ("committed", False), ("committed", True)]
    verified = verify_receipt(bytes.fromhex(receipt["proof"][2:]), server.node.amended_genesis, verify_ed25519)
    assert (verified.status, verified.height, receipt["legs"][0]["rollup"]) == (Status.COMMIT, 1, "alpha")


async def test_aborted_receipt_has_the_proven_reason_and_the_failing_path(server: RunningServer) -> None:
    (bundle_id,) = await send(server, 1, conditions=(AtLeast(GOLD, 5_000),))
    receipt = await get(server, "seq_getTransactionReceipt", id=bundle_id)
    proof = (await get(server, "seq_getProof", kind="outcome", id=bundle_id))["proof"]
    verified = verify_receipt(bytes.fromhex(proof[2:]), server.node.amended_genesis, verify_ed25519)
    assert receipt["status"] == "aborted"
    assert receipt["reason"] == verified.reason
    assert verified.reason.startswith("NO:alpha:")
    assert receipt["failures"][0]["path"] == "$.legs[0].conditions[0]"


async def test_send_with_wait_returns_the_final_receipt(server: RunningServer, nursery: trio.Nursery) -> None:
    signed = make_transfer(server.node.amended_genesis, 0)

    async def execute_when_sent() -> None:
        while not server.node.pending:
            await trio.lowlevel.checkpoint()
        server.node.advance()

    nursery.start_soon(execute_when_sent)
    receipt = await get(server, "seq_sendTransaction", transaction={"item": to_hex(signed.item_bytes)}, wait_ms=5_000)
    assert (receipt["status"], receipt["is_final"]) == ("committed", True)


async def test_send_with_wait_that_times_out_returns_the_id(server: RunningServer) -> None:
    signed = make_transfer(server.node.amended_genesis, 0)
    parameters = {"transaction": {"item": to_hex(signed.item_bytes)}, "wait_ms": 50}
    error = await server.error("seq_sendTransaction", parameters)
    assert (error["code"], error["data"]) == (4, {"id": to_hex(signed.id)})


async def test_resent_transaction_is_rejected_with_its_existing_record(server: RunningServer) -> None:
    (bundle_id,) = await send(server, 1)
    signed = make_transfer(server.node.amended_genesis, 0, 1)
    error: Any = await server.error("seq_sendTransaction", [{"item": to_hex(signed.item_bytes)}])
    assert (error["code"], error["data"]["reason"], error["data"]["record"]["id"]) == (
        -32003,
        "SEQUENCE_USED",
        bundle_id,
    )


async def test_block_contains_the_data_to_recompute_its_digests_and_roots(server: RunningServer) -> None:
    await send(server, 1, 2, 3)
    block = await get(server, "seq_getBlock", height=1, items=True)
    rows = [
        encode_namespace_entry(entry["id"], len(leaves), compute_root(leaves))
        for entry in block["rollups"]
        if (leaves := [bytes.fromhex(leaf[2:]) for leaf in entry["leaves"]])
    ]
    outcomes = [
        OutcomeLeaf(
            bytes.fromhex(entry["id"][2:]), Status[entry["outcome"]], entry["reason"], int(entry["fee"])
        ).to_bytes()
        for entry in block["outcomes"]
    ]
    commitment = block["commitment"]
    assert to_hex(compute_root(rows)) == commitment["batch_root"]
    assert to_hex(compute_root(outcomes)) == commitment["outcome_root"]
    assert to_hex(hash_tagged(Tag.COMMITMENT, bytes.fromhex(commitment["bytes"][2:]))) == commitment["digest"]
    assert to_hex(hash_tagged(Tag.BLOCK, bytes.fromhex(block["header"][2:]))) == block["digest"]
    assert [result["index"] for result in block["results"]] == [0, 1, 2]
    assert len(block["items"]) == 3


async def test_blocks_are_paginated_with_an_exclusive_end(server: RunningServer) -> None:
    for _ in range(105):
        server.node.advance()
    first = await get(server, "seq_getBlocks", **{"from": 1})
    short = await get(server, "seq_getBlocks", **{"from": 101, "until": 103})
    head = await get(server, "seq_getBlocks", **{"from": 106})
    assert (len(first["blocks"]), first["next"]) == (100, 101)
    assert [block["height"] for block in short["blocks"]] == [101, 102]
    assert (head["blocks"], head["next"], head["certificate"]["height"]) == ([], 106, 105)


async def test_latest_blocks_with_transactions_are_found_in_a_range(server: RunningServer) -> None:
    for sequence in range(102):
        await server.node.submit_items([make_transfer(server.node.amended_genesis, sequence).item_bytes])
        server.node.advance()
        server.node.advance()
    assert await get(server, "seq_findBlocks") == list(range(5, 205, 2))
    assert await get(server, "seq_findBlocks", **{"from": 2, "until": 7}) == [3, 5]


async def test_blocks_include_their_items_on_request(server: RunningServer) -> None:
    items = [make_transfer(server.node.amended_genesis, sequence).item_bytes for sequence in range(3)]
    for batch in (items[:2], [], items[2:]):
        await server.node.submit_items(batch)
        server.node.advance()
    page = await get(server, "seq_getBlocks", **{"from": 1, "items": True})
    first, second, third = map(to_hex, items)
    assert [block["items"] for block in page["blocks"]] == [[first, second], [], [third]]
    assert "items" not in (await get(server, "seq_getBlocks", **{"from": 1}))["blocks"][0]


async def test_items_count_towards_the_size_of_a_page(nursery: trio.Nursery) -> None:
    server = await serve(nursery, InMemoryBackend(), RpcLimits(max_response_bytes=100_000))
    for _ in range(3):
        server.node.pending.append((bytes(30_000), Rejection(Reason.MALFORMED, "item")))
        server.node.advance()
    pages = [await get(server, "seq_getBlocks", **{"from": 1, "items": items}) for items in (False, True)]
    assert [page["next"] for page in pages] == [4, 3]


async def test_value_proof_needs_a_retained_height(server: RunningServer) -> None:
    for _ in range(304):  # A minute has 300 blocks.
        server.node.advance(is_certified=False)
    server.node.certify(304)
    address = to_hex(ALICE.public_key)
    for params in (["state", "alpha", GOLD], ["sequence", address, 0], ["fee_balance", address]):
        await server.result("seq_getProof", [*params, 5])
        error = await server.error("seq_getProof", [*params, 1])
        assert (error["code"], error["data"]) == (-32001, {"reason": "pruned"})


@pytest.mark.parametrize(("height", "reason"), [(1, "pruned"), (9, "future")])
async def test_missing_block_is_reported_as_pruned_or_future(server: RunningServer, height: int, reason: str) -> None:
    for _ in range(4):
        server.node.advance()
    server.node.oldest_height = 3
    error: Any = await server.error("seq_getBlock", {"height": height})
    assert (error["code"], error["data"]["reason"]) == (-32001, reason)


async def test_state_at_a_future_height_is_not_found(server: RunningServer) -> None:
    error: Any = await server.error("seq_getState", {"rollup": "alpha", "key": GOLD, "height": 9})
    assert (error["code"], error["data"]["reason"]) == (-32001, "future")


async def test_state_of_an_unexecuted_external_rollup_gets_an_error_listing_its_executors(
    nursery: trio.Nursery,
) -> None:
    server = await serve(nursery, InMemoryBackend(EXTERNAL_GENESIS))
    error: Any = await server.error("seq_getState", {"rollup": "delta", "key": "kv/a"})
    embedded = await get(server, "seq_getState", rollup="alpha", key="kv/a")
    assert (error["code"], error["data"]) == (
        -32006,
        {"reason": "not_executed", "rollup": "delta", "executors": ["executor-0", "executor-1", "executor-2"]},
    )
    assert embedded["value"] is None


async def test_state_can_be_read_at_earlier_heights(server: RunningServer) -> None:
    await send(server, 40)
    await send(server, 10)
    values = [(await get(server, "seq_getState", rollup="alpha", key=GOLD, height=at))["value"] for at in range(3)]
    assert values == ["1000", "960", "950"]


async def test_range_starting_at_a_pruned_block_reports_the_oldest_height(server: RunningServer) -> None:
    for _ in range(4):
        server.node.advance()
    server.node.oldest_height = 3
    error: Any = await server.error("seq_getBlocks", {"from": 1})
    assert (error["code"], error["data"]["oldest_height"]) == (-32001, 3)


FEE_BALANCE_AFTER_TRANSFER = 10_000_000 - 1_000 - 237 - 10_800
"""The fee covers one operation, 236 bytes and a new nonce key."""


async def test_state_and_account_default_to_the_latest_height(server: RunningServer) -> None:
    await send(server, 40)
    state = await get(server, "seq_getState", rollup="alpha", key=GOLD)
    absent = await get(server, "seq_getState", rollup="alpha", key="nothing")
    account = await get(server, "seq_getAccount", address=to_hex(ALICE.public_key))
    assert state == {"height": 1, "resolved_height": 1, "is_resolved": True, "value": "960"}
    assert absent == {"height": 1, "resolved_height": 1, "is_resolved": True, "value": None}
    assert (account["fee_balance"], account["sequences"]) == (str(FEE_BALANCE_AFTER_TRANSFER), [1] + [0] * 15)


PROOFS: dict[str, dict[str, object]] = {
    "state": {"rollup": "alpha", "key": GOLD},
    "sequence": {"address": to_hex(ALICE.public_key), "nonce_key": 0},
    "fee_balance": {"address": to_hex(ALICE.public_key)},
    "absence": {"rollup": "beta", "key": "nothing"},
}


@pytest.mark.parametrize(
    ("kind", "key", "value"),
    [
        ("state", GOLD, 960),
        ("sequence", f"sequence/{ALICE.public_key.hex()}/0", 1),
        ("fee_balance", f"deposit/{ALICE.public_key.hex()}", FEE_BALANCE_AFTER_TRANSFER),
        ("absence", "nothing", None),
    ],
)
async def test_value_proof_verifies_and_fails_if_the_value_is_changed(
    server: RunningServer, kind: str, key: str, value: int | None
) -> None:
    await send(server, 40)
    response = await get(server, "seq_getProof", kind="state" if kind == "absence" else kind, **PROOFS[kind])
    data = bytes.fromhex(response["proof"][2:])
    verified = verify_state_proof(data, server.node.amended_genesis, verify_ed25519)
    assert (verified.key, verified.value, verified.height) == (key, value, 1)
    forged = StateProof.from_bytes(data)
    forged = structs.replace(forged, key_proof=structs.replace(forged.key_proof, value=(value or 0) + 1))
    with pytest.raises(VerificationError):
        verify_state_proof(forged.to_bytes(), server.node.amended_genesis, verify_ed25519)


async def test_proof_of_an_uncertified_height_chains_to_the_next_certificate(server: RunningServer) -> None:
    await send(server, 40)
    server.node.records[0] = type(server.node.records[0])(server.node.records[0].block, None)
    server.node.advance(is_certified=False)
    server.node.advance()
    response = await get(server, "seq_getProof", kind="fee_balance", address=to_hex(BOB.public_key), height=1)
    verified = verify_state_proof(bytes.fromhex(response["proof"][2:]), server.node.amended_genesis, verify_ed25519)
    assert (verified.height, verified.certified_height) == (1, 3)


async def test_proof_before_any_certificate_is_not_found(
    server: RunningServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.node.rpc.methods.proofs.CERTIFICATE_WAIT_SECONDS", 0.01)
    server.node.advance(is_certified=False)
    error: Any = await server.error("seq_getProof", {"kind": "fee_balance", "address": to_hex(BOB.public_key)})
    assert (error["code"], error["data"]["reason"]) == (-32001, "future")


async def get_file(server: RunningServer, **params: object) -> VerifiedFile:
    """Fetch and verify a proof file."""
    response = await get(server, "seq_getProof", **params)
    return verify_file(bytes.fromhex(response["proof"][2:]), server.node.amended_genesis, verify_ed25519)


async def test_inclusion_proof_gives_the_position_of_the_item(server: RunningServer) -> None:
    ids = await send(server, 40, 41, 42)
    verified = await get_file(server, kind="inclusion", id=ids[1])
    assert isinstance(verified, VerifiedInclusion)
    assert (to_hex(verified.item_id), verified.height, verified.index, verified.rollups) == (ids[1], 1, 1, (1,))


@pytest.mark.parametrize("rollup", ["alpha", "system"])
async def test_list_proof_gives_all_items_in_order(server: RunningServer, rollup: str) -> None:
    ids = await send(server, 40, 41, 42)
    verified = await get_file(server, kind="list", rollup=rollup)
    assert isinstance(verified, VerifiedList)
    assert [to_hex(item_id) for item_id in verified.item_ids] == ids


async def test_list_proof_of_a_rollup_without_items_proves_absence(server: RunningServer) -> None:
    await send(server, 40)
    server.node.records[0] = type(server.node.records[0])(server.node.records[0].block, None)
    server.node.advance()
    verified = await get_file(server, kind="list", rollup="beta", height=1)
    assert isinstance(verified, VerifiedAbsence)
    assert (verified.namespaces, verified.height, verified.certified_height) == ((2, 3), 1, 2)


@pytest.mark.parametrize(
    ("params", "reason"),
    [
        ({"kind": "inclusion", "id": "0x" + "00" * 32}, "unknown"),
        ({"kind": "verdict", "id": "0x" + "00" * 32, "rollup": "alpha"}, "unknown"),
        ({"kind": "list", "rollup": "alpha", "height": 9}, "future"),
    ],
)
async def test_proof_of_an_unknown_id_or_future_height_is_not_found(
    server: RunningServer, params: dict[str, object], reason: str
) -> None:
    await send(server, 40)
    error: Any = await server.error("seq_getProof", params)
    assert (error["code"], error["data"]["reason"]) == (-32001, reason)


async def test_delivery_has_a_receipt_at_the_height_of_its_send(server: RunningServer) -> None:
    genesis = server.node.amended_genesis
    leg = Leg(1, ALICE.public_key, (), (Operation("send", (2, "gold", BOB.public_key, 5)),), None)
    bundle = replace(make_transfer(genesis, 0).bundle, legs=(leg,))
    signed = SignedBundle(bundle, (ALICE.sign(bundle.signing_bytes),))
    await get(server, "seq_sendTransaction", transaction={"item": to_hex(signed.item_bytes)})
    server.node.advance()
    transfer_id = Transfer(1, 2, "gold", ALICE.public_key, BOB.public_key, 5, bundle.id, 0, 0).id
    verified = await get_file(server, kind="outcome", id=to_hex(transfer_id))
    assert isinstance(verified, VerifiedReceipt)
    assert (verified.bundle_id, verified.rollups, verified.height) == (transfer_id, (2,), 1)


EXECUTOR = Ed25519Signer(bytes([77]) * 32)


async def test_verdict_proof_gives_the_certified_attestation(nursery: trio.Nursery) -> None:
    alpha, beta, gamma = make_genesis().rollups
    executors = (GenesisExecutor("gamma-0", EXECUTOR.public_key),)
    external = replace(gamma, kind=RollupKind.EXTERNAL, executors=executors)
    node = InMemoryBackend(replace(make_genesis(), rollups=(alpha, beta, external)))
    server = await serve(nursery, node)
    leg = Leg(3, ALICE.public_key, (), (Operation("set", ("kv/a", 1)),), None)
    bundle = replace(make_transfer(node.amended_genesis, 0).bundle, legs=(leg,))
    node.pending.append((b"", SignedBundle(bundle, (bytes(64),))))
    node.advance()
    attestation = make_list(BundleVerdict(3, bundle.id, Verdict.YES, "", (), compute_assumption((), ())))
    signature = EXECUTOR.sign(compute_attestation_signing_bytes(node.amended_genesis.network_id, attestation))
    certificate = ExecutorCertificate(attestation, (0,), (signature,))
    node.pending.append((certificate.item_bytes, certificate))
    node.advance()
    verified = await get_file(server, kind="verdict", id=to_hex(bundle.id), rollup="gamma")
    assert isinstance(verified, VerifiedCertificate)
    assert (verified.attestation, verified.executors) == (attestation, ("gamma-0",))


async def test_verdict_proof_for_an_embedded_rollup_is_not_found(server: RunningServer) -> None:
    (bundle_id,) = await send(server, 40)
    error: Any = await server.error("seq_getProof", {"kind": "verdict", "id": bundle_id, "rollup": "alpha"})
    assert (error["code"], error["data"]["reason"]) == (-32001, "unknown")


async def test_votes_are_listed_by_view_and_kind(server: RunningServer) -> None:
    assert await get(server, "seq_votes") == [
        {
            "epoch": 0,
            "view": 1,
            "notarize": [3],
            "finalize": [],
            "nullify": [0, 1, 2],
            "certificates": ["nullify"],
            "abstention": "rejected the proposal",
            "is_objection": True,
            "waiting": None,
        },
        {
            "epoch": 0,
            "view": 2,
            "notarize": [],
            "finalize": [],
            "nullify": [],
            "certificates": [],
            "abstention": None,
            "is_objection": False,
            "waiting": "awaits a proposal",
        },
    ]


async def test_network_methods_match_the_genesis(server: RunningServer) -> None:
    genesis = server.node.amended_genesis
    validators = await get(server, "seq_validators")
    rollups = await get(server, "seq_rollups")
    fetched = await get(server, "seq_genesis")
    accounts = await get(server, "dev_accounts")
    assert [entry["name"] for entry in validators["validators"]] == ["val0", "val1", "val2", "val3"]
    assert (validators["total_power"], validators["quorum_power"]) == (4, 3)
    assert sorted(validators["leader_schedule"][:4]) == [0, 1, 2, 3]
    assert [entry["name"] for entry in rollups] == ["alpha", "beta", "gamma"]
    assert to_hex(hash_tagged(Tag.GENESIS, bytes.fromhex(fetched["genesis"][2:]))) == to_hex(genesis.network_id)
    assert accounts[0]["address"] == to_hex(ALICE.public_key)
    assert await get(server, "seq_getEvidence") == []


async def test_state_entries_are_filtered_by_prefix_and_paginated(
    server: RunningServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_methods, "MAX_ENTRIES_PER_QUERY", 1)
    first = await get(server, "dev_getEntries", rollup="alpha", prefix="balance/gold/")
    assert len(first["entries"]) == 1
    second = await get(server, "dev_getEntries", rollup="alpha", prefix="balance/gold/", after=first["next"])
    keys = [key for page in (first, second) for key, _ in page["entries"]]
    assert len(keys) == 2
    assert keys == sorted(set(keys))
    key, value = first["entries"][0]
    assert (await get(server, "seq_getState", rollup="alpha", key=key))["value"] == value
    system = await get(server, "dev_getEntries", rollup="system", prefix="deposit/")
    assert system["entries"][0][0].startswith("deposit/")
    assert (await server.error("dev_getEntries", {"rollup": "omega"}))["code"] == -32602
    assert (await server.error("dev_getEntries", {"rollup": "alpha", "height": 10_000}))["code"] == -32001


async def test_status_reports_embedded_rollups_as_executed_and_resolved(server: RunningServer) -> None:
    await send(server, 5)
    status = await get(server, "seq_status")
    assert (status["role"], status["executes"]) == ("validator", None)
    assert [row["name"] for row in status["rollups"]] == ["alpha", "beta", "gamma"]
    rows = [{**row, "name": ""} for row in status["rollups"]]
    assert rows == 3 * [
        {
            "name": "",
            "kind": "embedded",
            "is_executed": True,
            "resolved_height": status["height"],
            "certified_resolved_height": None,
            "is_suspended": False,
            "is_frozen": False,
            "evm_chain_id": None,
            "pin": None,
            "security": "attested",
            "final_height": None,
        }
    ]


async def test_evidence_is_paginated_and_verifiable(server: RunningServer) -> None:
    genesis = server.node.amended_genesis
    server.node.evidence = tuple(make_evidence(genesis, view) for view in (3, 5, 7))
    pages = [await get(server, "seq_getEvidence", **{"from": start, "limit": 2}) for start in (0, 2, 3)]
    summaries = [
        [(entry["index"], entry["rule"], entry["validator"], entry["view"]) for entry in page] for page in pages
    ]
    assert summaries == [[(0, "X1", "val1", 3), (1, "X1", "val1", 5)], [(2, "X1", "val1", 7)], []]
    verified = verify_evidence(bytes.fromhex(pages[0][0]["bytes"][2:]), genesis, verify_ed25519)
    assert (to_hex(verified.evidence_id), verified.number) == (pages[0][0]["id"], 3)


@pytest.mark.parametrize(
    ("parameters", "path"), [({"from": -1}, "$.from"), ({"limit": 0}, "$.limit"), ({"limit": 101}, "$.limit")]
)
async def test_invalid_evidence_page_is_reported_with_its_path(
    server: RunningServer, parameters: dict[str, int], path: str
) -> None:
    error: Any = await server.error("seq_getEvidence", parameters)
    assert (error["code"], error["data"]["path"]) == (-32602, path)


async def test_subscribe_is_unsupported(server: RunningServer) -> None:
    assert (await server.error("seq_subscribe"))["code"] == -32004


async def test_health_check_fails_until_the_first_block(server: RunningServer) -> None:
    async with httpx.AsyncClient(verify=False, trust_env=False) as http:
        before = await http.get(server.url + "health")
        server.node.advance()
        after = await http.get(server.url + "health")
    assert (before.status_code, after.status_code) == (503, 200)
    assert (list(before.json()["problems"]), after.json()["problems"]) == (["starting"], {})


async def test_metrics_count_calls_by_method(server: RunningServer) -> None:
    await get(server, "seq_status")
    async with httpx.AsyncClient(verify=False, trust_env=False) as http:
        lines = (await http.get(server.url + "metrics")).text.splitlines()
    assert 'sequencer_rpc_call_seconds_count{method="seq_status"} 1.0' in lines
    assert lines.count("# TYPE sequencer_rpc_call_seconds histogram") == 1


async def test_network_name_changes_the_network_id(server: RunningServer) -> None:
    """Tests that use a foreign genesis rely on this."""
    assert make_genesis(name="other").network_id != server.node.amended_genesis.network_id
    assert decode_untyped(InMemoryBackend().amended_genesis.to_bytes(), "genesis")
