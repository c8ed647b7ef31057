"""The cache of a provider's answers about old blocks."""

from __future__ import annotations

from sequencer.node.fork.answers import ENTRY_OVERHEAD_BYTES, AnswerCache


def test_full_cache_forgets_the_least_recently_used_answer() -> None:
    cache = AnswerCache(max_bytes=2 * (ENTRY_OVERHEAD_BYTES + 2))
    cache.add(b"a", b"1")
    cache.add(b"b", b"2")
    assert cache.get(b"a") == b"1"
    cache.add(b"c", b"3")
    assert [cache.get(query) for query in (b"a", b"b", b"c")] == [b"1", None, b"3"]
