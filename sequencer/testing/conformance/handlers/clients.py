"""The handlers for what the SDK checks beyond one proof: requests, directories, ages, forks and the block stream."""

from collections.abc import Callable
from functools import partial
from typing import Any, cast

from sequencer.api.encoding import from_json, to_hex
from sequencer.api.methods import ProofParams
from sequencer.api.stream import BlockMessage
from sequencer.protocol.chain.commitment import CertifiedChain
from sequencer.protocol.chain.directory import amend_genesis, decode_directory
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.evidence import encode_evidence
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode
from sequencer.protocol.committee import Validators
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.protocol.light import (
    ForkError,
    LightClient,
    VerifiedState,
    verify_file,
    verify_state_proof,
    verify_trusted,
)
from sequencer.protocol.light.client import DEFAULT_MAX_AGE_SECONDS
from sequencer.protocol.light.committees import verify_committees
from sequencer.protocol.light.directory import verify_directory
from sequencer.sdk.verification.finality import FinalityVerifier
from sequencer.sdk.verification.proof_requests import check_matches_request
from sequencer.testing.conformance.vectors import Json, from_hex


def _run(describe: Callable[[LightClient, Json], Json], given: Json) -> Json:
    light = LightClient(Genesis.from_bytes(from_hex(given["genesis"])), verify_ed25519)
    try:
        return {"valid": True, **describe(light, given)}
    except DecodeError, VerificationError:
        return {"valid": False}


def _verify_states(light: LightClient, given: Json) -> list[VerifiedState]:
    now_ms = int(given.get("now_ms", 0))
    return [verify_trusted(verify_state_proof, from_hex(file), light, now_ms) for file in given["files"]]


def _compare(light: LightClient, given: Json) -> Json:
    request = from_json(given["request"], cast(Any, ProofParams))
    check_matches_request(verify_trusted(verify_file, from_hex(given["file"]), light, 0), request, light.genesis)
    return {}


def _read_directory(light: LightClient, given: Json) -> Json:
    proven = verify_trusted(verify_state_proof, from_hex(given["file"]), light, 0)
    amended = verify_directory(from_hex(given["directory"]), proven, light.genesis)
    return {"rollups": [rollup.name for rollup in amended.rollups]}


def _check_age(light: LightClient, given: Json) -> Json:
    light.check_current(_verify_states(light, given)[-1], int(given["now_ms"]), given["max_age_ms"] / 1000)
    return {}


def _find_fork(light: LightClient, given: Json) -> Json:
    try:
        _verify_states(light, given)
    except ForkError as error:
        return {"fork": True, "evidence": [to_hex(encode_evidence(evidence)) for evidence in error.evidence]}
    return {"fork": False, "evidence": []}


def _choose_committees(light: LightClient, given: Json) -> Json:
    now_ms = int(given["now_ms"])
    for change in given["changes"]:
        light.apply(decode(from_hex(change), EpochChange, "changes"), now_ms)
    chain = decode(from_hex(given["proof"]), CertifiedChain, "proof")
    validators: Validators = decode(from_hex(given["validators"]), Validators, "validators")
    verified = verify_committees(chain, validators, light, now_ms, DEFAULT_MAX_AGE_SECONDS)
    return {"validators_hashes": [to_hex(committee.digest) for committee in verified.committees]}


def _follow_blocks(light: LightClient, given: Json) -> Json:
    if "directory" in given:
        light.genesis = amend_genesis(light.genesis, decode_directory(from_hex(given["directory"])))
    verifier = FinalityVerifier(light, int(given["from"]), given["namespace"])
    messages = (decode(from_hex(message), BlockMessage, "messages") for message in given["messages"])
    final = [
        {
            "height": str(block.height),
            "leaves": [*map(to_hex, block.leaves)],
            "published": [
                {
                    "bundle_id": to_hex(publication.bundle_id),
                    "leg": publication.leg_index,
                    "entries": [*map(to_hex, publication.entries)],
                }
                for publication in block.publications
            ],
        }
        for message in messages
        for block in verifier.add(message)
    ]
    return {"final": final}


HANDLERS: dict[str, Callable[[Json], Json]] = {
    "proof_request": partial(_run, _compare),
    "directory_proof": partial(_run, _read_directory),
    "current_state": partial(_run, _check_age),
    "fork_detection": partial(_run, _find_fork),
    "next_committee": partial(_run, _choose_committees),
    "block_stream": partial(_run, _follow_blocks),
}
