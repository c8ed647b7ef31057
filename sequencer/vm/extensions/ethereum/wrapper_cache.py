"""Keep decoded wrappers, because an executor runs a pending one again whenever a prediction before it changes."""

from contextlib import suppress
from operator import attrgetter

from cachetools import LRUCache

from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.wrapper import Wrapper, read_wrapper
from sequencer.protocol.primitives import Digest, RollupId

MAX_CACHE_BYTES = 8 << 20


class WrapperCache:
    """The most recently used wrappers of one rollup, with the senders of its transactions."""

    def __init__(self, rollup: RollupId, rules: ItemRules) -> None:
        self._rollup = rollup
        self._rules = rules
        self._wrappers: LRUCache[Digest, Wrapper] = LRUCache(MAX_CACHE_BYTES, attrgetter("decoded_bytes"))

    def read(self, bundle: Bundle) -> Wrapper:
        """Return the decoded Ethereum legs of a bundle that has passed its checks, from the cache if possible."""
        if bundle.id in self._wrappers:
            return self._wrappers[bundle.id]
        wrapper = read_wrapper(bundle, self._rules, (self._rollup,))
        with suppress(ValueError):  # It is larger than the cache.
            self._wrappers[bundle.id] = wrapper
        return wrapper
