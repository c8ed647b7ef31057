"""Results are matched with plaintexts, batched items and inbox entries (B4, H8)."""

from dataclasses import replace

from sequencer.protocol.codec import encode
from sequencer.protocol.items.item import ItemKind
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.results.block_layout import BlockLayout
from sequencer.protocol.results.executed import NamespaceList
from tests.support.store import ChainBuilder, make_executed


def test_H8_plaintexts_and_inbox_entries_both_shift_the_batched_items() -> None:
    names = ["plaintext", "stale inbox", "inbox", "entry 0", "entry 1", "encrypted", "mined"]
    statuses = [Status.INADMISSIBLE if "stale" in name else Status.COMMIT for name in names]
    results = [ItemResult(index, bytes(32), status, "", 0) for index, status in enumerate(statuses)]
    leaves = tuple(encode((ItemKind.INBOX if "inbox" in name else ItemKind.BUNDLE, bytes(32))) for name in names)
    executed = make_executed(ChainBuilder().grow()[0], *results)
    layout = BlockLayout.find(
        replace(executed, namespaces=(NamespaceList(0, leaves),), plaintexts=(b"",), appended=(b"",)), 3
    )
    batched = layout.select_batched(names)
    assert batched == ["stale inbox", "inbox", "encrypted"]
    assert layout.arrange(["plaintext"], batched, ["mined"], {"inbox": ["entry 0", "entry 1"]}.__getitem__) == names
