"""Tests that bundle traces and receipts can be built from the store alone."""

from pathlib import Path

from sequencer.api.results.submissions import BundleStatus
from sequencer.node.rpc.node_backend import build_stored_receipt
from sequencer.node.rpc.trace_reader import read_bundle_trace
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.chain.batch import Batch, BatchHeader, compute_payload_hash, encode_payload
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.host.effects import PersistBlock, StoreCommitmentCertificate, StoreExecution
from sequencer.protocol.items.attestation import Verdict
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light import verify_receipt
from tests.support.core.execution import ALPHA, sign_certificate
from tests.support.core.external_rollups import (
    DELTA,
    EXTERNAL_GENESIS,
    ExternalHarness,
    Item,
    negative_verdict,
    write_leg,
    yes_verdict,
)
from tests.support.store import make_home, open_store


def run_stored(chain: ExternalHarness, store: NodeStore, *items: Item, count_error: int = 0) -> None:
    """Execute one block and store it with its items in one batch."""
    executed = chain.run(*items)
    payload = encode_payload([chain.make_item(item)[0] for item in items])
    header = BatchHeader(
        0, 0, executed.header.height, ZERO_DIGEST, compute_payload_hash(payload), len(payload), len(items) + count_error
    )
    block = FinalizedBlock(executed.header, None, (Batch(header, bytes(64), payload),) if items else ())
    store.perform([PersistBlock(block), StoreExecution(executed)])


def read_progress(store: NodeStore, bundle: Bundle) -> tuple[BundleStatus, object, object]:
    """Return the bundle's status and the heights at which it was ordered and decided."""
    trace = read_bundle_trace(store.reader, EXTERNAL_GENESIS, bundle.id)
    assert trace is not None
    return trace.status, trace.height, trace.decided_height


def test_trace_and_receipt_of_a_late_decision_survive_a_restart(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    chain = ExternalHarness()
    store = open_store(home)
    bundle = chain.bundle(write_leg(ALPHA, "m"), write_leg(DELTA, "m"))
    other = chain.bundle(write_leg(ALPHA, "n"), nonce_key=1)
    run_stored(chain, store)
    run_stored(chain, store, other, bundle)
    waiting = read_progress(store, bundle)
    run_stored(chain, store)
    run_stored(chain, store, yes_verdict(bundle))
    unproven = build_stored_receipt(store.reader, bundle.id)
    certificate = sign_certificate(chain.engine.state.commitment, genesis=EXTERNAL_GENESIS)
    store.perform([StoreCommitmentCertificate(certificate)])
    store.close()

    reader = open_store(home).reader
    trace = read_bundle_trace(reader, EXTERNAL_GENESIS, bundle.id)
    receipt = build_stored_receipt(reader, bundle.id)

    assert waiting == (BundleStatus.PENDING, 2, None)
    assert trace is not None
    assert (trace.status, trace.height, trace.decided_height) == (BundleStatus.COMMITTED, 2, 4)
    assert trace.bundle == bundle
    assert [entry.namespace for entry in trace.roots] == [ALPHA, DELTA]
    assert [(entry.height, entry.index, entry.certificate.signers) for entry in trace.certificates] == [(4, 0, (0, 1))]
    assert trace.decision is not None
    assert [verdict.verdict for verdict in trace.decision.verdicts] == [Verdict.YES, Verdict.YES]
    assert unproven is None
    assert receipt is not None
    verified = verify_receipt(receipt, EXTERNAL_GENESIS, verify_ed25519)
    assert (verified.bundle_id, verified.status) == (bundle.id, Status.COMMIT)


def test_receipt_omits_the_position_if_the_node_lacks_the_block_that_ordered_the_bundle(tmp_path: Path) -> None:
    chain = ExternalHarness()
    store = open_store(make_home(tmp_path))
    bundle = chain.bundle(write_leg(DELTA, "m"))
    chain.run(bundle)
    run_stored(chain, store, yes_verdict(bundle))
    store.perform(
        [StoreCommitmentCertificate(sign_certificate(chain.engine.state.commitment, genesis=EXTERNAL_GENESIS))]
    )
    receipt = build_stored_receipt(store.reader, bundle.id)
    store.close()
    assert receipt is not None
    verified = verify_receipt(receipt, EXTERNAL_GENESIS, verify_ed25519)
    assert (verified.bundle_id, verified.status, verified.decided_height) == (bundle.id, Status.COMMIT, 2)
    assert (verified.index, verified.rollups) == (None, ())


def test_stale_certificate_is_listed_with_its_rejection_reason(tmp_path: Path) -> None:
    chain = ExternalHarness()
    store = open_store(make_home(tmp_path))
    bundle = chain.bundle(write_leg(DELTA, "m"))
    run_stored(chain, store, bundle)
    run_stored(chain, store, negative_verdict(bundle), yes_verdict(bundle))
    trace = read_bundle_trace(store.reader, EXTERNAL_GENESIS, bundle.id)
    assert trace is not None
    assert [entry.result.reason for entry in trace.certificates] == ["", "STALE"]
    assert trace.status is BundleStatus.ABORTED


def test_executor_certificate_has_no_receipt(tmp_path: Path) -> None:
    chain = ExternalHarness()
    store = open_store(make_home(tmp_path))
    bundle = chain.bundle(write_leg(DELTA, "m"))
    run_stored(chain, store, bundle)
    run_stored(chain, store, yes_verdict(bundle))
    certificate = sign_certificate(chain.engine.state.commitment, genesis=EXTERNAL_GENESIS)
    store.perform([StoreCommitmentCertificate(certificate)])
    item_id = chain.blocks[-1].results[0].item_id
    assert build_stored_receipt(store.reader, item_id) is None
    assert build_stored_receipt(store.reader, bundle.id) is not None


def test_unknown_bundle_has_no_trace(tmp_path: Path) -> None:
    assert read_bundle_trace(open_store(make_home(tmp_path)).reader, EXTERNAL_GENESIS, bytes(32)) is None


def test_trace_finds_the_bundle_when_its_batch_header_misstates_the_item_count(tmp_path: Path) -> None:
    chain = ExternalHarness()
    store = open_store(make_home(tmp_path))
    bundle = chain.bundle(write_leg(ALPHA, "m"))
    run_stored(chain, store, bundle, count_error=-1)
    trace = read_bundle_trace(store.reader, EXTERNAL_GENESIS, bundle.id)
    store.close()
    assert trace is not None
    assert trace.bundle == bundle
