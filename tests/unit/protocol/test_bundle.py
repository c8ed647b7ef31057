"""Properties that a bundle derives from its legs."""

from __future__ import annotations

import tracemalloc

from sequencer.protocol.items.bundle import Bundle, Leg, Operation, OutputReference


def test_counting_references_retains_no_memory_per_reference() -> None:
    """Bundles can wait in the mempool without paying, together with their cached properties."""
    leg = Leg(1, bytes(32), (), (Operation("a", (OutputReference(0, "a"),) * 8),) * 64, None)
    bundle = Bundle(bytes(32), bytes(32), 0, 0, 0, 0, 0, (), (leg,) * 16)
    tracemalloc.start()
    try:
        assert (bundle.has_references, bundle.work) == (True, 769)
        retained_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert retained_bytes < 8 * 8_192
