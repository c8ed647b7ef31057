"""Prove to a stranger what is in the state, in the log, or attested: files that `sequencer verify` takes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

import trio

from sequencer.api.encoding import read_number, read_text, to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.transactions import make_rollup_reader, state_value_to_json
from sequencer.errors import DecodeError
from sequencer.execution.proofs import (
    build_inclusion_proof,
    build_list_proof,
    build_message_proof,
    build_state_proof_file,
)
from sequencer.rpc.backend import MAX_BLOCKS_PER_QUERY, BlockRecord
from sequencer.rpc.dispatch import CallContext, Method
from sequencer.rpc.methods.blocks import raise_not_found
from sequencer.state.state_proof import KeyProof
from sequencer.types.attestation import ExecutorCertificate, VerdictAttestation
from sequencer.types.bundle import MAX_CHANNEL, MAX_DECIDE_WITHIN, read_key
from sequencer.types.commitment import Commitment, CommitmentCertificate
from sequencer.types.executed import ExecutedBlock
from sequencer.types.item import ItemKind, decode_certificate_item
from sequencer.types.leaves import get_envelope_kind
from sequencer.types.outcome import Status
from sequencer.types.primitives import SYSTEM_NAMESPACE, Digest, Height, RollupId
from sequencer.types.proofs import encode_certificate_file

SYSTEM_NAME = "system"
"""What namespace 0 is called where a rollup's name is read."""
ITEMS_PER_UNIT = 16
"""Items, and legs if they are hashed, of the proven block per unit of the caller's rate: about 5 µs each."""
MAX_STORE_SECONDS = 1.0
"""How long a certificate may take to the disk; then there is none."""
VERDICT_PAGE_HEIGHTS = 10
"""Blocks that are read at once while a verdict is looked for."""


class CertifiedBlock(NamedTuple):
    """An executed block, the commitments after it, and the certificate of the last of them."""

    block: ExecutedBlock
    later: tuple[Commitment, ...]
    certificate: CommitmentCertificate


async def get_proof(call: CallContext) -> object:
    """Return a proof file of the kind that is asked for."""
    kind = call.read.read("kind", read_text)
    if kind not in _PROVERS:
        raise DecodeError("$.kind", f"must be one of {', '.join(_PROVERS)}")
    return await _PROVERS[kind](call)


async def _prove_state(call: CallContext) -> object:
    rollup = call.read.read("rollup", make_rollup_reader(call.backend.genesis))
    key = call.read.read("key", read_key)
    certificate, height = await _read_height(call)
    return await _answer_claim(call, certificate, height, await call.backend.prove_state(height, rollup, key))


async def _prove_sequence(call: CallContext) -> object:
    address, channel = call.read.digest("address"), call.read.number("channel", MAX_CHANNEL)
    certificate, height = await _read_height(call)
    return await _answer_claim(call, certificate, height, await call.backend.prove_sequence(height, address, channel))


async def _prove_deposit(call: CallContext) -> object:
    address = call.read.digest("address")
    certificate, height = await _read_height(call)
    return await _answer_claim(call, certificate, height, await call.backend.prove_fee_balance(height, address))


async def _prove_outcome(call: CallContext) -> object:
    bundle_id = call.read.digest("id")
    call.read.finish()
    receipt = await call.backend.get_receipt(bundle_id)
    if receipt is None:
        raise RpcError(ErrorCode.NOT_FOUND, "no certificate covers an outcome of this id yet", {"reason": "unknown"})
    return {"proof": to_hex(receipt)}


async def _prove_inclusion(call: CallContext) -> object:
    """Prove where an item stands, and all legs of a bundle; decided or not."""
    item_id = call.read.digest("id")
    call.read.finish()
    height, index = await _find_item(call, item_id)
    found = await _get_certified(call, await _get_certificate(call, height), height)
    _charge_legs(call, found.block)
    return _answer(found, build_inclusion_proof(*found, index))


async def _prove_list(call: CallContext) -> object:
    """Prove all that a height holds for a rollup, or that it holds nothing."""
    namespace = call.read.read("rollup", _make_namespace_reader(call))
    certificate, height = await _read_height(call)
    found = await _get_certified(call, certificate, height)
    _charge_legs(call, found.block)
    return _answer(found, build_list_proof(*found, namespace))


async def _prove_verdict(call: CallContext) -> object:
    """Prove what a split rollup's executors said to a bundle last: the newest certificate that took effect."""
    bundle_id = call.read.digest("id")
    rollup = call.read.read("rollup", make_rollup_reader(call.backend.genesis))
    call.read.finish()
    height, _ = await _find_item(call, bundle_id)
    newest: ExecutorCertificate | None = None
    for start in range(height, height + MAX_DECIDE_WITHIN + 1, VERDICT_PAGE_HEIGHTS):
        records = await _get_records(call, start, start + VERDICT_PAGE_HEIGHTS)
        for record in records:
            newest = await _find_verdict(call, record.block, bundle_id, rollup) or newest
        is_decided = any(leaf.bundle_id == bundle_id for record in records for leaf in record.block.outcomes)
        if is_decided or len(records) < VERDICT_PAGE_HEIGHTS:
            break
    if newest is None:
        raise RpcError(ErrorCode.NOT_FOUND, "the log holds no verdict of this rollup on it", {"reason": "unknown"})
    return {"proof": to_hex(encode_certificate_file(newest))}


async def _prove_message(call: CallContext) -> object:
    """Prove that a message left its source, delivered since or not."""
    source = call.read.read("rollup", make_rollup_reader(call.backend.genesis))
    message_id = call.read.digest("id")
    call.read.finish()
    _, newest = await _await_newest(call)
    delivery = await call.backend.prove_message(source, message_id, newest)
    if delivery is None:
        raise RpcError(ErrorCode.NOT_FOUND, "no certified height proves this message here", {"reason": "unknown"})
    certificate = await _get_certificate(call, delivery.height)
    found = await _get_certified(call, certificate, delivery.height)
    return _answer(found, build_message_proof(*found, delivery))


_PROVERS: dict[str, Callable[[CallContext], Awaitable[object]]] = {
    "state": _prove_state,
    "sequence": _prove_sequence,
    "deposit": _prove_deposit,
    "outcome": _prove_outcome,
    "inclusion": _prove_inclusion,
    "list": _prove_list,
    "message": _prove_message,
    "verdict": _prove_verdict,
}


def _make_namespace_reader(call: CallContext) -> Callable[[object, str], RollupId]:
    read_rollup = make_rollup_reader(call.backend.genesis)
    return lambda value, path: SYSTEM_NAMESPACE if value == SYSTEM_NAME else read_rollup(value, path)


async def _find_item(call: CallContext, item_id: Digest) -> tuple[Height, int]:
    """Return height and index of an ordered item; raises `RpcError` if the node knows none."""
    record = await call.backend.get_transaction(item_id)
    if record is None or record.height is None or record.result is None:
        reason = "unknown" if record is None else "future"
        raise RpcError(ErrorCode.NOT_FOUND, "no item of this id is ordered here", {"reason": reason})
    return record.height, record.result.index


async def _read_height(call: CallContext) -> tuple[CommitmentCertificate, Height]:
    """Return the certificate and the height to prove at: the one asked for, else the newest certified one."""
    asked = call.read.optional("height", read_number)
    call.read.finish()
    if asked is not None:
        return await _get_certificate(call, asked), asked
    return await _await_newest(call)


async def _await_newest(call: CallContext) -> tuple[CommitmentCertificate, Height]:
    """Return the newest certificate and its height; the replica may know it an instant before it is on disk."""
    height, seen = (await call.backend.get_status()).certified_height, 0
    with trio.move_on_after(MAX_STORE_SECONDS):
        while height and await call.backend.get_certificate(height) is None:
            seen = await call.backend.wait_for_update(seen)
    return await _get_certificate(call, height), height


async def _get_certificate(call: CallContext, height: Height) -> CommitmentCertificate:
    certificate = await call.backend.get_certificate(height) if height else None
    if certificate is None:
        raise RpcError(ErrorCode.NOT_FOUND, f"no certificate covers height {height} yet", {"reason": "future"})
    return certificate


async def _get_records(call: CallContext, start: Height, until: Height) -> list[BlockRecord]:
    """Return the executed blocks of start ≤ height < until, as far as they are there."""
    records: list[BlockRecord] = []
    while start + len(records) < until:
        first = start + len(records)
        page = await call.backend.get_blocks(first, min(until, first + MAX_BLOCKS_PER_QUERY))
        if not page:
            break
        records += page
    return records


async def _get_certified(call: CallContext, certificate: CommitmentCertificate, height: Height) -> CertifiedBlock:
    records = await _get_records(call, height, certificate.height + 1)
    if height + len(records) <= certificate.height:
        await raise_not_found(call, height + len(records))
    call.charge(len(records[0].block.results) // ITEMS_PER_UNIT)
    commitments = tuple(record.block.commitment for record in records[1:])
    return CertifiedBlock(records[0].block, commitments, certificate)


def _charge_legs(call: CallContext, block: ExecutedBlock) -> None:
    legs = sum(len(entry.leaves) for entry in block.namespaces if entry.namespace != SYSTEM_NAMESPACE)
    call.charge(legs // ITEMS_PER_UNIT)


async def _find_verdict(
    call: CallContext, block: ExecutedBlock, bundle_id: Digest, rollup: RollupId
) -> ExecutorCertificate | None:
    """Return the last certified verdict of the rollup on the bundle that took effect in the block."""
    envelopes = block.namespaces[0].leaves if block.namespaces else ()
    places = [
        result.index
        for result in block.results
        if result.status is Status.COMMIT and get_envelope_kind(envelopes[result.index]) == ItemKind.VERDICTS
    ]
    items = await call.backend.get_items(block.header.height) if places else None
    if items is None:
        return None
    for index in reversed(places):
        certificate = decode_certificate_item(items[index])
        statement = certificate.attestation
        if (
            isinstance(statement, VerdictAttestation)
            and statement.bundle_id == bundle_id
            and statement.rollup == rollup
        ):
            return certificate
    return None


def _answer(found: CertifiedBlock, proof: bytes) -> dict[str, object]:
    return {
        "height": found.block.header.height,
        "certified_height": found.certificate.height,
        "proof": to_hex(proof),
    }


async def _answer_claim(call: CallContext, certificate: CommitmentCertificate, height: Height, claim: bytes) -> object:
    """Return the claim joined with the commitments up to the certified one."""
    found = await _get_certified(call, certificate, height)
    read = KeyProof.from_bytes(claim)
    proof = build_state_proof_file(claim, (found.block.commitment, *found.later), certificate)
    return {**_answer(found, proof), "key": read.key, "value": state_value_to_json(read.value)}


METHODS = (Method("seq_getProof", ("kind", "rollup", "key", "height"), get_proof),)
