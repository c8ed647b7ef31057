"""The handler for exports and the genesis of a continuation (U2, U3)."""

from __future__ import annotations

from dataclasses import replace

from sequencer.api.encoding import to_hex
from sequencer.execution.continuation.export import Export, verify_export
from sequencer.execution.continuation.genesis import continue_genesis, verify_continuation
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.light import TrustedEpoch
from sequencer.testing.conformance.vectors import Json, from_hex


def _verify_export(given: Json) -> Json:
    trust = given["trust"] and TrustedEpoch(given["trust"]["epoch"], from_hex(given["trust"]["digest"]))
    try:
        genesis = Genesis.from_bytes(from_hex(given["genesis"]))
        export = verify_export(Export.from_bytes(from_hex(given["export"])), genesis, trust, verify_ed25519)
    except (LocalError, VerificationError):
        return {"valid": False}
    if "continuation" not in given:
        draft = replace(genesis, time_ms=export.commitment.time_ms)
        return {"valid": True, "predecessor": to_hex(encode(continue_genesis(draft, export).predecessor))}
    try:
        verify_continuation(Genesis.from_bytes(from_hex(given["continuation"])), export)
    except VerificationError:
        return {"valid": True, "continues": False}
    return {"valid": True, "continues": True}


HANDLERS = {"export": _verify_export}
