"""The node's turns for adding executor certificates to its lane (A14)."""

from __future__ import annotations

from sequencer.protocol.primitives import Digest, Instant
from sequencer.replica.attestation.verdict_lists import compute_urgent_height
from sequencer.replica.relays.ranked_inclusion import InclusionCandidate, RankedInclusion
from sequencer.testing.conformance.vectors import Json, from_hex


def _run_inclusion(given: Json) -> Json:
    added_at: dict[Digest, int] = {}

    def add_to_lane(item_id: Digest, item: bytes, now: Instant) -> bool:
        added_at.setdefault(item_id, height)
        return True

    inclusion = RankedInclusion(None, 1, None)
    min_decide_within = given["min_decide_within"]
    inclusion.rebind(given["index"], given["validators"], add_to_lane, given["epoch"])
    held = [
        InclusionCandidate(
            from_hex(entry["subject"]),
            from_hex(entry["id"]),
            b"",
            compute_urgent_height(entry["deadline"], min_decide_within),
        )
        for entry in given["held"]
    ]
    for height in range(given["first_height"], given["last_height"] + 1):
        if height == given["seen_height"]:
            inclusion.on_seen([attestation.subject for attestation in held], height)
        inclusion.include(held, height, Instant(0, 0))
    return {"added_at": [added_at.get(attestation.item_id) for attestation in held]}


HANDLERS = {"certificate_inclusion": _run_inclusion}
