"""An admission window that large items fill stays open for small ones, and closed for further large ones (O6)."""

from sequencer.ordering.mempool.window import INITIAL_LIMIT, AdmissionWindow, BlockShare, compute_weight

LARGE = bytes(60_000)
SMALL = bytes(300)


def fill(window: AdmissionWindow, item: bytes) -> int:
    """Admit an item for each of many payers as far as the window allows, and return the number admitted."""
    admitted = 0
    for number in range(4 * INITIAL_LIMIT):
        payer = number.to_bytes(32, "big")
        if window.admits(payer, item):
            window.add_active(payer, compute_weight(item))
            admitted += 1
    return admitted


def test_O6_window_that_large_items_have_overdrawn_admits_small_ones_up_to_its_limit() -> None:
    window = AdmissionWindow()
    fill(window, LARGE)
    assert fill(window, SMALL) == INITIAL_LIMIT


def test_O6_small_item_that_overtakes_large_ones_does_not_widen_their_window() -> None:
    window = AdmissionWindow()
    fill(window, LARGE)
    assert window.try_reserve(b"payer", 1, SMALL)
    window.release([(b"payer", 1)])
    window.on_executed(BlockShare(height=1, charges=[(b"payer", 1)], entered_ms=[0], finalized_ms=100))
    window.on_certified(height=1, now_ms=150)
    assert window.limit == INITIAL_LIMIT
