"""The store keeps decryption shares and plaintexts, and refuses the frames of another version (H10)."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from sequencer.execution.engine.commitments import matches_commitment
from sequencer.node.store.store_format import FORMAT_FILE
from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.effects import PersistBlock, StoreExecution
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.share_allocation import ValidatorShares
from tests.support.core import evm
from tests.support.core.encryption import DecryptingHarness, add_encryption_keys
from tests.support.core.execution import ALICE, ALPHA, BOB, make_leg, transfer
from tests.support.store import ChainBuilder, make_executed, make_home, open_store


def test_H10_shares_and_plaintexts_survive_a_restart_and_items_match_their_results(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    (plain,) = ChainBuilder().grow(payload=b"encrypted")
    block = structs.replace(plain, shares=(ValidatorShares(2, b"shares"),))
    results = (ItemResult(index, bytes([index]) * 32, Status.COMMIT, "", 1) for index in range(2))
    executed = replace(make_executed(block, *results), plaintexts=(b"plaintext",))
    with closing(open_store(home)) as store:
        store.perform([PersistBlock(block), StoreExecution(executed)])
    with closing(open_store(home)) as store:
        assert list(store.load().blocks) == [block]
        assert store.reader.get_executed(1) == executed
        assert store.reader.list_items(block) == (b"plaintext", *decode_payload(block.batches[0].payload))


def test_H10_stored_plaintext_that_is_not_the_executed_item_fails_the_integrity_check() -> None:
    harness = DecryptingHarness(add_encryption_keys(evm.make_evm_genesis()))
    bundles = [harness.make_bundle(make_leg(ALPHA, transfer(BOB, 1), signer=ALICE)) for _ in range(2)]
    executed = harness.execute(*map(harness.encrypt, bundles))
    first, second = executed.plaintexts
    assert matches_commitment(executed)
    for altered in ((second, first), (first, b"junk"), (first, evm.encode_plain(harness.make()))):
        assert not matches_commitment(replace(executed, plaintexts=altered))


@pytest.mark.parametrize("content", [None, "2\n"])
def test_store_of_another_version_is_refused_and_left_unchanged(tmp_path: Path, content: str | None) -> None:
    home = make_home(tmp_path)
    with closing(open_store(home)) as store:
        store.perform([PersistBlock(ChainBuilder().grow()[0])])
    (home / FORMAT_FILE).unlink()
    if content is not None:
        (home / FORMAT_FILE).write_text(content)
    files = {path: path.read_bytes() for path in (home / "blocks").iterdir()}
    with pytest.raises(LocalError, match=FORMAT_FILE):
        open_store(home)
    assert {path: path.read_bytes() for path in files} == files
