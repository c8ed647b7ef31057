"""`OutcomeLog` on the blocks of an engine. The tests of whole nodes are in tests/integration/node."""

import json
from contextlib import contextmanager
from functools import partial

import pytest

from sequencer.node.monitoring import logs, outcome_log
from sequencer.protocol.items.bundle import AtLeast, Leg, Operation
from tests.support.core import encryption, evm
from tests.support.core.execution import ALICE, EngineHarness
from tests.support.tools import needs_engine

WRITE = Leg(1, ALICE, (), (Operation("set", ("kv/a", 1)),), None)
FAILURE = Leg(1, ALICE, (AtLeast("kv/absent", 1),), (), None)


@contextmanager
def open_log(home, chain, genesis_hash=bytes(32)):
    with (
        logs.open_log(home / logs.EVENT_LOG_FILE) as log,
        outcome_log.open_outcome_log(home, genesis_hash, log, lambda: chain.engine.state) as outcomes,
    ):
        yield outcomes


def count(outcomes):
    samples = next(outcomes.collect()).samples
    return {(sample.labels["kind"], sample.labels["outcome"]): sample.value for sample in samples if sample.value}


@pytest.mark.parametrize(
    ("marker", "genesis_hash", "commits"),
    [(None, bytes(32), 2), (None, b"another genesis", 1), (b"\0\xff damaged" * 20, bytes(32), 1), (b"", bytes(32), 1)],
)
def test_block_that_first_runs_in_a_replay_is_recorded_if_the_earlier_run_left_its_height(
    tmp_path, marker, genesis_hash, commits
):
    chain = EngineHarness()
    with open_log(tmp_path, chain) as outcomes:
        outcomes.add_block(chain.execute(chain.make_bundle(WRITE)))
    if marker is not None:
        (tmp_path / logs.LOGGED_HEIGHT_FILE).write_bytes(marker)
    chain.execute(chain.make_bundle(WRITE))
    with open_log(tmp_path, chain, genesis_hash) as outcomes:
        chain.execute(chain.make_bundle(WRITE))
        for block in chain.blocks:
            outcomes.add_block(block)
    assert count(outcomes) == {("bundle", "COMMIT"): commits}

    chain.execute(chain.make_bundle(WRITE))
    with open_log(tmp_path, chain, genesis_hash) as outcomes:
        for block in chain.blocks:
            outcomes.add_block(block)
    assert count(outcomes) == {("bundle", "COMMIT"): 1}


def test_flood_of_aborts_fills_two_files_that_keep_the_latest(tmp_path, monkeypatch):
    monkeypatch.setattr(outcome_log, "open_rotating_file", partial(logs.open_rotating_file, max_bytes=1_000))
    chain = EngineHarness()
    with open_log(tmp_path, chain) as outcomes:
        for _ in range(20):
            last = chain.make_bundle(FAILURE)
            outcomes.add_block(chain.execute(last))
    files = sorted(tmp_path.glob(f"{logs.ABORT_LOG_FILE}*"))
    assert [file.stat().st_size <= 1_000 for file in files] == [True, True]
    assert json.loads(files[0].read_text().splitlines()[-1])["id"] == f"0x{last.id.hex()}"


@needs_engine
def test_plaintext_and_ethereum_transaction_each_count_as_one_bundle_and_a_copy_as_none(tmp_path):
    chain = encryption.DecryptingHarness(encryption.add_encryption_keys(evm.make_evm_genesis()))
    with open_log(tmp_path, chain) as outcomes:
        outcomes.add_block(chain.execute(chain.encrypt(chain.make_bundle(FAILURE))))
        transaction = evm.encode_plain(chain.make())
        outcomes.add_block(chain.run(transaction, transaction))
    assert count(outcomes) == {("system", "COMMIT"): 1, ("bundle", "NO"): 1, ("bundle", "COMMIT"): 1}
    last = json.loads((tmp_path / logs.EVENT_LOG_FILE).read_text().splitlines()[-1])
    assert (last["committed"], last["inadmissible"], last["pending"]) == (1, 1, 0)
