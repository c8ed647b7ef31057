"""Deferring the signatures changes no result."""

from collections import defaultdict

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519_batch, verify_with_libsodium
from sequencer.protocol.items.deferred_checks import DeferredChecks
from sequencer.protocol.items.item import check_items
from sequencer.testing.conformance.vectors import from_hex, read_vectors


def corrupt(item: bytes, position: int) -> bytes:
    return item[:position] + bytes([item[position] ^ 1]) + item[position + 1 :]


def test_A3_deferred_checks_agree_with_check_item_on_the_vectors_and_on_corrupt_copies() -> None:
    by_genesis: defaultdict[str, list[bytes]] = defaultdict(list)
    for case in (case for file in read_vectors() if file.handler.endswith("item_check") for case in file.cases):
        item = from_hex(case.input["item"])
        signature_bytes = range(len(item) - 2, max(0, len(item) - 250), -41)
        by_genesis[case.input["genesis"]] += [item, *(corrupt(item, position) for position in signature_bytes)]
    kinds = set()
    for genesis, items in by_genesis.items():
        rules = Genesis.from_bytes(from_hex(genesis)).item_rules
        deferred = DeferredChecks(rules, verify_ed25519_batch)
        for item in items:
            deferred.add(item)
        deferred.verify()

        results = tuple(deferred.finish())

        assert results == check_items(items, rules, verify_with_libsodium)
        kinds |= {type(result).__name__ for result in results}
    assert kinds >= {"SignedBundle", "EvmBundle", "ExecutorCertificate", "Rejection"}
