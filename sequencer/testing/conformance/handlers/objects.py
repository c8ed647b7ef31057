"""The handlers for the encodings, signatures, trees and proofs of the specification."""

from collections.abc import Callable
from functools import partial
from typing import Any

from sequencer.api.encoding import state_value_to_json, to_hex
from sequencer.protocol import light
from sequencer.protocol.chain.batch import BatchHeader, compute_payload_hash, decode_payload
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate
from sequencer.protocol.chain.directory import ExecutorKey, RollupRequest
from sequencer.protocol.chain.evidence import SignedDigest, encode_evidence, find_equivocation
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.snapshot import SnapshotManifest
from sequencer.protocol.chain.staking import Registration
from sequencer.protocol.chain.vote import Certificate
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519
from sequencer.protocol.errors import DecodeError, PeerError, VerificationError
from sequencer.protocol.ethereum.binding import compute_binding
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.host.peer_messages import StreamKind, decode_message, encode_message, get_message_epoch
from sequencer.protocol.items.attestation import Attestation, ExecutorVote
from sequencer.protocol.items.bundle import Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.accusation import Offence
from sequencer.protocol.items.extensions.evm_bundle import EvmCondition, EvmConditionKind, hash_conditions
from sequencer.protocol.items.extensions.inbox import InboxBody, InboxRange, cut_ranges
from sequencer.protocol.items.extensions.steps import Step
from sequencer.protocol.items.leaves import MerklePath
from sequencer.protocol.items.outcome import OutcomeLeaf
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.light.data import verify_data
from sequencer.protocol.results.data_proof import DataProof
from sequencer.protocol.results.proofs import ListProof
from sequencer.protocol.secured_rollups.uploads import UploadContent
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.protocol.state.state_tree import build_tree
from sequencer.protocol.state.tree_proof import TreeProof, prove
from sequencer.protocol.version import check_runnable
from sequencer.testing.conformance.vectors import Json, from_hex


def _read(given: Json, field: str, schema: object) -> Any:
    return decode(from_hex(given[field]), schema, field)


def _read_genesis(given: Json) -> Genesis:
    return Genesis.from_bytes(from_hex(given["genesis"]))


def _report_validity(describe: Callable[[Json], Json], given: Json) -> Json:
    try:
        return {"valid": True, **describe(given)}
    except DecodeError, PeerError, VerificationError:
        return {"valid": False}


def _sign_bundle(given: Json) -> Json:
    bundle: Bundle = _read(given, "bundle", Bundle)
    signers = {signer.public_key: signer for signer in map(Ed25519Signer, map(from_hex, given["seeds"]))}
    signed = SignedBundle(bundle, tuple(signers[key].sign(bundle.signing_bytes) for key in bundle.signers))
    return {
        "leg_digests": [to_hex(leg.digest) for leg in bundle.legs],
        "bundle_id": to_hex(bundle.id),
        "signers": [to_hex(key) for key in bundle.signers],
        "signing_bytes": to_hex(bundle.signing_bytes),
        "item": to_hex(signed.item_bytes),
    }


def _compute_binding(given: Json) -> Json:
    conditions = [
        EvmCondition(
            condition["chain_id"],
            EvmConditionKind(condition["kind"]),
            *(from_hex(condition[key]) for key in ("value", "address", "slot")),
        )
        for condition in given["conditions"]
    ]
    legs = [
        Transaction(
            chain_id=leg["chain_id"],
            sender=from_hex(leg["from"]),
            nonce=int(leg["nonce"]),
            gas=int(leg["gas"]),
            to=from_hex(leg["to"]),
            value=int(leg["value"]),
            data=from_hex(leg["data"]),
        )
        for leg in given["legs"]
    ]
    binding = compute_binding(
        from_hex(given["network_id"]), int(given["valid_until"]), hash_conditions(conditions), legs
    )
    return {"binding": to_hex(binding)}


def _sign_digest(given: Json) -> Json:
    message = compute_signing_bytes(
        from_hex(given["genesis_hash"]),
        int(given["epoch"]),
        SignatureKind(given["kind"]),
        int(given["number"]),
        from_hex(given["digest"]),
    )
    signature = Ed25519Signer(from_hex(given["seed"])).sign(message)
    return {"signing_bytes": to_hex(message), "signature": to_hex(signature)}


def _verify_signature(given: Json) -> Json:
    return {"valid": verify_ed25519(*(from_hex(given[key]) for key in ("public_key", "message", "signature")))}


def _verify_certificate(schema: object, given: Json) -> Json:
    genesis = _read_genesis(given)
    certificate = _read(given, "certificate", schema)
    certificate.verify(genesis.hash, genesis.committee, verify_ed25519)
    return {"signers": list(certificate.signers)}


def _build_list(given: Json) -> Json:
    elements = tuple(map(from_hex, given["elements"]))
    paths = [to_hex(encode(MerklePath.build(elements, index))) for index in range(len(elements))]
    return {"root": to_hex(compute_root(elements)), "paths": paths}


def _follow_path(given: Json) -> Json:
    root = _read(given, "path", MerklePath).compute_root(from_hex(given["element"]))
    return {"valid": False} if root is None else {"root": to_hex(root)}


def _build_tree(given: Json) -> Json:
    tree = build_tree(
        (key, from_hex(text) if text.startswith("0x") else int(text)) for key, text in given["state"].items()
    )
    return {"root": to_hex(tree.root), "proof": to_hex(encode(prove(tree, given["key"])))}


def _follow_tree_proof(given: Json) -> Json:
    proof: TreeProof = _read(given, "proof", TreeProof)
    return {
        "root": to_hex(proof.compute_root(given["key"])),
        "value": state_value_to_json(proof.get_value(given["key"])),
    }


def _verify_file(verify: Callable[..., light.VerifiedFile], given: Json) -> Json:
    match proven := verify(from_hex(given["file"]), _read_genesis(given), verify_ed25519):
        case light.VerifiedCertificate():
            return {"attestation_digest": to_hex(proven.attestation.digest), "executors": list(proven.executors)}
        case light.EvidenceSummary():
            return {"evidence_id": to_hex(proven.evidence_id), "rule": proven.rule, "signer": proven.signer}
        case light.VerifiedInclusion():
            facts = _describe_position(proven.item_id, proven)
        case light.VerifiedReceipt():
            facts = _describe_position(proven.bundle_id, proven)
            facts |= {
                "status": proven.status.name,
                "reason": proven.reason,
                "decided_height": str(proven.decided_height),
                "fee": str(proven.fee),
            }
        case light.VerifiedList():
            facts = {"namespace": proven.namespace, "leaves": [to_hex(leaf) for leaf in proven.leaves]}
        case light.VerifiedAbsence():
            facts = {"namespaces": list(proven.namespaces)}
        case light.VerifiedState():
            facts = {"namespace": proven.namespace, "key": proven.key, "value": state_value_to_json(proven.value)}
            facts["resolved_height"] = str(proven.resolved_height)
        case light.VerifiedEffects():
            facts = {"transactions": [to_hex(effect.transaction_hash) for effect in proven.effects]}
        case _:
            pass
    return {"height": str(proven.height), **facts}


def _describe_position(item_id: bytes, proven: light.VerifiedInclusion | light.VerifiedReceipt) -> Json:
    legs = [
        {"rollup": rollup, "digest": to_hex(digest), "index": index}
        for rollup, digest, index in zip(proven.rollups, proven.leg_digests, proven.leg_positions, strict=True)
    ]
    return {"item_id": to_hex(item_id), "index": proven.index, "legs": legs}


def _verify_data(given: Json) -> Json:
    publications = verify_data(
        _read(given, "proof", DataProof),
        given["rollup"],
        _read(given, "commitment", Commitment),
        from_hex(given["network_id"]),
    )
    published = [
        {
            "bundle_id": to_hex(publication.bundle_id),
            "leg": publication.leg_index,
            "entries": [*map(to_hex, publication.entries)],
        }
        for publication in publications
    ]
    return {"published": published}


def _decode_object(given: Json) -> Json:
    value = _read(given, "bytes", _TYPES[given["type"]])
    if given["type"] in _DIGESTED_TYPES:
        return {"digest": to_hex(value.digest)}
    return {}


def _read_payload(given: Json) -> Json:
    payload = from_hex(given["payload"])
    return {"payload_hash": to_hex(compute_payload_hash(payload)), "items": [*map(to_hex, decode_payload(payload))]}


def _describe_genesis(given: Json) -> Json:
    genesis = _read_genesis(given)
    check_runnable(genesis.protocol_version)
    return {
        "genesis_hash": to_hex(genesis.hash),
        "network_id": to_hex(genesis.network_id),
        "validators_hash": to_hex(genesis.committee.digest),
        "block_digest": to_hex(genesis.header.digest),
    }


def _list_extensions(given: Json) -> Json:
    return {"extensions": sorted(Genesis.from_bytes(from_hex(given["bytes"])).extensions)}


def _decode_message(given: Json) -> Json:
    message = decode_message(data := from_hex(given["bytes"]), StreamKind(given["stream"]))
    assert encode_message(message) == data
    return {"message": type(message).__name__}


def _compare_signatures(given: Json) -> Json:
    genesis = _read_genesis(given)
    pair = [_read(given, name, SignedDigest) for name in ("first", "second")]
    is_signed = all(signed.has_valid_signature(genesis.hash, genesis.committee, verify_ed25519) for signed in pair)
    evidence = find_equivocation(*pair) if is_signed else None
    return {"evidence": evidence and to_hex(encode_evidence(evidence))}


def _route_message(given: Json) -> Json:
    data = b"".join(from_hex(part) * count for part, count in given["parts"])
    return {"epoch": get_message_epoch(decode_message(data, StreamKind(given["stream"])))}


def _verify_manifest(given: Json) -> Json:
    genesis = _read_genesis(given)
    _read(given, "manifest", SnapshotManifest).verify(genesis.hash, genesis.committee, verify_ed25519)
    return {}


def _verify_vote(given: Json) -> Json:
    vote = ExecutorVote(_read(given, "attestation", Attestation), given["executor"], from_hex(given["signature"]))
    vote.verify(_read_genesis(given), verify_ed25519)
    return {}


def _cut_ranges(given: Json) -> Json:
    runs = [[from_hex(entry["bytes"]).ljust(entry["length"], b"\0")] * entry["count"] for entry in given["entries"]]
    entries = tuple(entry for run in runs for entry in run)
    block = InboxRange(int(given["first_index"]), from_hex(given["previous_hash"]), entries)
    genesis_hash = from_hex(given["genesis_hash"])
    epoch = int(given["epoch"])
    return {
        "ranges": [
            {
                "count": len(inbox_range.entries),
                "inbox_hash": to_hex(inbox_range.inbox_hash),
                "signing_bytes": to_hex(inbox_range.compute_signing_bytes(genesis_hash, epoch)),
            }
            for inbox_range in cut_ranges(block)
        ]
    }


_TYPES: dict[str, object] = {
    "Attestation": Attestation,
    "Offence": Offence,
    "UploadContent": UploadContent,
    **{cls.__name__: cls for cls in (Bundle, Transfer, Step, InboxBody, Registration, RollupRequest, ExecutorKey)},
    **{cls.__name__: cls for cls in (Operation, Leg, BatchHeader, BlockHeader, Commitment, OutcomeLeaf, ListProof)},
}
_DIGESTED_TYPES = ("Leg", "Commitment", "Attestation", "BatchHeader", "BlockHeader")
_VERIFIERS: dict[str, Callable[[Json], Json]] = {
    "vote_certificate": partial(_verify_certificate, Certificate),
    "commitment_certificate": partial(_verify_certificate, CommitmentCertificate),
    "merkle_path": _follow_path,
    "tree_proof": _follow_tree_proof,
    "receipt_proof": partial(_verify_file, light.verify_receipt),
    "inclusion_proof": partial(_verify_file, light.verify_inclusion),
    "list_proof": partial(_verify_file, light.verify_list),
    "absence_proof": partial(_verify_file, light.verify_absence),
    "state_proof": partial(_verify_file, light.verify_state_proof),
    "effects_proof": partial(_verify_file, light.verify_effects),
    "executor_certificate": partial(_verify_file, light.verify_certificate),
    "evidence": partial(_verify_file, light.verify_evidence),
    "data_proof": _verify_data,
    "node_object_decoding": _decode_object,
    "object_decoding": _decode_object,
    "genesis": _describe_genesis,
    "extended_genesis": _describe_genesis,
    "message_epoch": _route_message,
    "snapshot_manifest": _verify_manifest,
    "executor_vote": _verify_vote,
    "peer_message": _decode_message,
}
"""The handlers that raise an error for invalid input."""

HANDLERS: dict[str, Callable[[Json], Json]] = {
    "genesis_extensions": _list_extensions,
    "bundle_signing": _sign_bundle,
    "evm_binding": _compute_binding,
    "protocol_signing": _sign_digest,
    "signature_verification": _verify_signature,
    "equivocation": _compare_signatures,
    "inbox_ranges": _cut_ranges,
    "batch_payload": _read_payload,
    "merkle_list": _build_list,
    "state_tree": _build_tree,
    **{name: partial(_report_validity, describe) for name, describe in _VERIFIERS.items()},
}
