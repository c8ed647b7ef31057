"""The executable specification reproduces the worked examples of the core.

The conformance vectors in turn compare the node with the executable specification.
"""

import json
import re
from dataclasses import replace

from sequencer_spec.encoding import encode
from sequencer_spec.generators.samples import fill
from sequencer_spec.merkle import MerklePath, compute_root
from sequencer_spec.signatures import (
    SignatureKind,
    compute_client_signing_bytes,
    compute_signing_bytes,
    encode_signers,
    get_public_key,
    sign,
)
from sequencer_spec.state_tree import TreeProof, compute_state_root
from sequencer_spec.types.attestation import (
    BundleVerdict,
    Verdict,
    VerdictList,
    compute_assumption,
    compute_attestation_signing_bytes,
)
from sequencer_spec.types.block import BlockHeader, Tip
from sequencer_spec.types.bundle import AtLeast, Bundle, Leg, Operation
from sequencer_spec.types.commitment import Commitment
from sequencer_spec.types.outcome import Status
from tests.unit.specs.markdown import get_section, read_document, read_fenced, read_hex, read_tables

OBJECTS = "".join(read_document(f"specs/core/{name}.md") for name in ("encoding", "objects", "commitment-roots"))


BUNDLE = Bundle(
    network_id=fill(0x11),
    payer=fill(0x44),
    nonce_key=0,
    sequence=0,
    valid_from=1,
    valid_until=100,
    deps=(),
    legs=(
        Leg(
            rollup=1,
            signer=fill(0x44),
            conditions=(AtLeast("alice/usd", 5),),
            operations=(Operation("transfer", ("usd", fill(0x55), 5)),),
            access=None,
        ),
    ),
)


def test_G2_signing_bytes_match_the_worked_example() -> None:
    signed = compute_signing_bytes(fill(0x11), 0, SignatureKind.NOTARIZE, 7, fill(0x22))
    assert signed == read_hex(OBJECTS, "signing-bytes")


def test_A1_client_signing_bytes_match_the_worked_example() -> None:
    assert compute_client_signing_bytes(fill(0x33)) == read_hex(OBJECTS, "client-signing-bytes")


def test_A1_bundle_body_leg_digest_and_id_match_the_worked_example() -> None:
    assert [encode(BUNDLE), BUNDLE.legs[0].digest, BUNDLE.id] == [
        read_hex(OBJECTS, "bundle-body"),
        read_hex(OBJECTS, "leg-digest"),
        read_hex(OBJECTS, "bundle-id"),
    ]


def test_G2_block_header_and_digest_match_the_worked_example() -> None:
    tips = (Tip(1, fill(0x22)), Tip(0, fill(0)))
    header = BlockHeader(0, 1, 1, 0, fill(0x11), 1_700_000_000_000, 0, tips)
    assert [encode(header), header.digest] == [
        read_hex(OBJECTS, "block-header"),
        read_hex(OBJECTS, "block-digest"),
    ]


def test_merkle_roots_match_the_table() -> None:
    (rows,) = read_tables(get_section(OBJECTS, "Merkle lists"))
    documented = {tuple(re.findall(r"`(.)`", row[0])): bytes.fromhex(row[1].strip("`")) for row in rows}
    assert documented == {
        elements: compute_root([element.encode() for element in elements])
        for elements in ((), ("a",), ("a", "b"), ("a", "b", "c"))
    }


def test_merkle_path_matches_the_worked_example() -> None:
    path = MerklePath.build((b"a", b"b", b"c"), 2)
    assert encode(path) == read_hex(OBJECTS, "merkle-path")


def test_signed_item_matches_the_worked_example() -> None:
    payer = get_public_key(fill(0x66))
    leg = replace(BUNDLE.legs[0], signer=payer)
    bundle = replace(BUNDLE, payer=payer, legs=(leg,))
    item = encode((1, bundle, (sign(fill(0x66), compute_client_signing_bytes(bundle.id)),)))
    assert [payer, bundle.id, item] == [
        read_hex(OBJECTS, "item-payer"),
        read_hex(OBJECTS, "item-bundle-id"),
        read_hex(OBJECTS, "item"),
    ]


def test_E2_commitment_digest_matches_the_worked_example() -> None:
    roots = tuple(fill(byte) for byte in (0x33, 0x44, 0x55, 0x66, 0x77, 0x88, 0x99, 0xAA))
    commitment = Commitment(fill(0x11), 0, 5, fill(0x22), 1_700_000_000_000, *roots)
    assert commitment.digest == read_hex(OBJECTS, "commitment-digest")


def test_A9_attestation_matches_the_worked_example() -> None:
    assumption = compute_assumption([(fill(0x33), Status.COMMIT, compute_assumption((), ()))], [(0, "amount", 5)])
    verdict = BundleVerdict(3, fill(0x22), Verdict.NO, "TOO_LOW@legs[1].conditions[0]", (), assumption)
    attestation = VerdictList(rollup=3, height=9, group=0, revision=1, verdicts=(verdict,))
    assert verdict.digest == read_hex(OBJECTS, "verdict-digest")
    assert [
        assumption,
        encode(attestation),
        attestation.digest,
        compute_attestation_signing_bytes(fill(0x11), attestation),
    ] == [
        read_hex(OBJECTS, "assumption"),
        read_hex(OBJECTS, "attestation"),
        read_hex(OBJECTS, "attestation-digest"),
        read_hex(OBJECTS, "attestation-signing-bytes"),
    ]


def test_state_root_of_one_bucket_matches_the_worked_example() -> None:
    entries = (("kv/color", b"blue"), ("kv/n", 7))
    assert [encode(entries), compute_state_root(dict(entries))] == [
        read_hex(OBJECTS, "state-bucket"),
        read_hex(OBJECTS, "state-root"),
    ]


def test_tree_proof_matches_the_worked_example() -> None:
    state = {f"kv/{number}": number + 1 for number in range(9)}
    assert [encode(TreeProof.build(state, "kv/0")), compute_state_root(state)] == [
        read_hex(OBJECTS, "tree-proof"),
        read_hex(OBJECTS, "state-root-of-nine"),
    ]


def test_signer_bitmap_matches_the_example() -> None:
    assert encode_signers((0, 1, 3)) == b"\x0b"


def test_bundle_that_opens_the_core_is_a_core_vector() -> None:
    page = read_document("specs/core/README.md")
    cases = json.loads(read_document("specs/vectors/execution_external.json"))["cases"]
    (case,) = [case for case in cases if f'"{case["name"]}"' in page]
    items = [item["bytes"] for block in case["input"]["blocks"] for item in block["items"]]
    ordering, deciding = case["expected"]["blocks"]

    assert case["extensions"] == []
    assert items == ["0x" + read_hex(page, label).hex() for label in ("bundle", "certificate")]
    assert ordering["results"] == [json.loads(text) for text in read_fenced(page, "json result")]
    assert deciding["decisions"] == [json.loads(text) for text in read_fenced(page, "json decision")]
    assert deciding["commitment"]["outcome_root"] == "0x" + read_hex(page, "outcome-root").hex()
