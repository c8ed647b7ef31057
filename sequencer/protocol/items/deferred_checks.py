"""Apply `check_item` to many items, but verify all their signatures in one call, which another thread can make.

Each item is first checked as if its signatures were valid, while they are recorded. If one turns out to be invalid, the
item is checked again with the true answers. The results therefore equal those of `check_item`, which has all the rules.
"""

from collections.abc import Container, Iterator
from itertools import compress, islice

from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.crypto.signatures import BatchVerifier, SignedMessage
from sequencer.protocol.ethereum.signatures import SignedDigest, recover_addresses
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import ParsedEvmItem, check_parsed_item
from sequencer.protocol.items.extensions.wrapper import find_defect
from sequencer.protocol.items.item import CheckedItem, begin_check, check_item
from sequencer.protocol.primitives import RollupId


class DeferredChecks:
    """The checks of some items. Call `add` for each item, then `verify`, and then `finish`."""

    def __init__(
        self, rules: ItemRules, verify_batch: BatchVerifier, executed_rollups: Container[RollupId] = ()
    ) -> None:
        """Prepare the checks on a node that executes these external rollups, and so will need their wrappers."""
        self.items: list[bytes] = []
        self.signature_counts: list[int] = []
        """Each item's part of `signature_count`."""
        self._rules = rules
        self._verify_batch = verify_batch
        self._executed_rollups = executed_rollups
        self._provisional: list[tuple[CheckedItem | ParsedEvmItem, slice]] = []
        """Each item's result if its signatures are valid, and their position in `_signatures`."""
        self._signatures: list[SignedMessage] = []
        self._recoveries: list[SignedDigest] = []
        self._is_valid: list[bool] = []
        self._senders: list[bytes | None] = []

    @property
    def signature_count(self) -> int:
        """The number of signatures that `verify` has to verify or recover."""
        return len(self._signatures) + len(self._recoveries)

    def add(self, item: bytes, *, is_from_client: bool = False) -> None:
        """Decode an untrusted item and run the checks that precede its signatures or do not depend on them.

        An item from one of this node's own clients is also rejected if it is an invalid wrapper (A36g).
        """
        start = len(self._signatures)
        count = self.signature_count
        result = begin_check(item, self._rules, self._record)
        if isinstance(result, ParsedEvmItem):
            self._recoveries += result.signatures.values()
        elif is_from_client and isinstance(result, SignedBundle):
            result = find_defect(result.bundle, self._rules, self._executed_rollups) or result
        self.items.append(item)
        self.signature_counts.append(self.signature_count - count)
        self._provisional.append((result, slice(start, len(self._signatures))))

    def _record(self, public_key: bytes, message: bytes, signature: bytes) -> bool:
        self._signatures.append((public_key, message, signature))
        return True

    def verify(self) -> None:
        """Verify the signatures and recover the senders, and store the results. An invalid signature raises no error.

        With the native extension, this hardly holds the GIL.
        """
        self._is_valid = self._verify_batch(self._signatures) if self._signatures else []
        self._senders = recover_addresses(self._recoveries) if self._recoveries else []

    def finish(self) -> Iterator[CheckedItem]:
        """Yield the result of each item, in order."""
        assert len(self._is_valid) + len(self._senders) == self.signature_count, "`verify` must run first"
        senders = iter(self._senders)
        for item, (result, signatures) in zip(self.items, self._provisional, strict=True):
            if isinstance(result, ParsedEvmItem):
                yield check_parsed_item(result, self._rules, senders=list(islice(senders, len(result.signatures))))
            else:
                yield result if all(self._is_valid[signatures]) else self._check_again(item, signatures)

    def _check_again(self, item: bytes, signatures: slice) -> CheckedItem:
        valid = set(compress(self._signatures[signatures], self._is_valid[signatures]))

        def verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
            return (case := (public_key, message, signature)) in valid or self._verify_batch([case])[0]

        return check_item(item, self._rules, verify)
