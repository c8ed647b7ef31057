"""The devnet that each release has left resumes with its whole history, and finishes what it had begun."""

import json
import re
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path

import pytest

from sequencer.api.encoding import read_hex, to_hex
from sequencer.sdk import Status, SyncClient
from sequencer.sdk.sending.journal import JournalEntry, PaymentJournal
from sequencer.testing.rpc import send
from tests.releases.answers import list_losses, read_answers
from tests.releases.opening import NEWEST, OLDEST, Sample, list_release_params
from tests.releases.program import CALL_SECONDS, NETWORK, Network
from tests.support.tools import needs_engine

pytestmark = needs_engine


# The oldest sample passes through every migration, and the newest has every kind of data.
@pytest.fixture(scope="module", params=list_release_params(in_ci=[OLDEST, NEWEST]))
def sample(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, cache_home: Path) -> Sample:
    return Sample(request.param, "devnet", tmp_path_factory.mktemp("devnet"), cache_home)


@pytest.fixture(scope="module")
def network(sample: Sample) -> Iterator[Network]:
    sample.require_history()
    with sample.start_devnet() as running:
        yield running


def test_each_earlier_answer_is_contained_in_the_new_one(sample: Sample, network: Network) -> None:
    assert list_losses(sample, network, read_answers(sample)) == []


def test_journal_with_a_bundle_that_has_run_yields_its_receipt(
    sample: Sample, network: Network, tmp_path: Path
) -> None:
    bundle_id = sample.facts["bundles"]["bundle"]
    receipt = network.get_receipt(bundle_id)
    items = network.call("val0", "seq_getBlock", {"height": receipt["height"], "items": True})["items"]
    # Both releases record a withdrawal from a native rollup in this form.
    record = [b64encode(read_hex(text, "record")).decode() for text in (bundle_id, items[receipt["index"]])]
    (path := tmp_path / "journal.json").write_text(json.dumps({"withdraw": [record]}))
    with PaymentJournal.open(path) as journal, SyncClient(network.url) as client:
        client.fetch_genesis()
        resumed = client.resume(JournalEntry(journal, "withdraw"))
    assert resumed is not None, "the caller would sign the payment again"
    assert (to_hex(resumed.bundle_id), resumed.status) == (bundle_id, Status.COMMIT)


def test_validator_has_repaired_none_of_its_files(network: Network) -> None:
    # An archive can replay its blocks in place of a snapshot that it cannot read, so no answer would show that loss.
    _, metrics = send(f"{network.url}/metrics", "", CALL_SECONDS, method="GET")
    events = re.findall(r'^sequencer_events_total\{event="(\w+)"\} [1-9]', metrics.decode(), re.MULTILINE)
    assert events
    assert [event for event in events if event.endswith(("_corrupt", "_undecodable", "_unreadable"))] == []


def test_pending_bundle_is_decided_on_both_rollups_alike(sample: Sample, network: Network) -> None:
    pending = sample.facts["pending"]
    # It may time out, because the validator can be ready long before the executor.
    expected = {"committed": "1", "aborted": None}[network.wait_for_outcome(pending["id"])]
    assert network.get_receipt(pending["id"])["height"] == pending["height"]
    height = network.get_status()["height"]
    network.process.wait_for(lambda: network.call("gamma-0", "seq_status")["height"] >= height, "gamma had caught up")
    for node, rollup in (("val0", "large"), ("gamma-0", "gamma")):
        assert network.call(node, "seq_getState", {"rollup": rollup, "key": pending["key"]})["value"] == expected


def test_waiting_transaction_commits_once_its_gap_is_filled_or_is_named_as_invalid(
    sample: Sample, network: Network
) -> None:
    waiting = sample.facts["waiting"]
    if sample.release.protocol_version == 22:  # No later version accepts its signatures, so the user must learn that.
        assert f"the waiting bundle {waiting['id']} is of protocol version 22" in network.process.output
        return
    assert sample.run("bundle", "send", waiting["gap"])["status"] == "committed"
    assert network.get_receipt(waiting["id"])["status"] != "unknown", "the journal's transaction is lost"
    assert network.wait_for_outcome(waiting["id"]) == "committed"


@pytest.mark.usefixtures("network")
def test_saved_bundle_files_run_on_the_earlier_state(sample: Sample) -> None:
    expected = sample.facts["bundle_files"]
    results = {name: sample.run("bundle", "send", f"bundles/{name}.json", codes=[0, 1]) for name in expected}
    assert {name: result["status"] for name, result in results.items()} == expected
    assert "@legs[1].conditions[0]" in results["swap"]["reason"], "the executor has lost the first swap's writes"


@pytest.mark.usefixtures("network")
def test_new_ethereum_bundle_commits(sample: Sample) -> None:
    legs = [word for rollup in ("evm-a", "evm-b") for word in ("--leg", rollup, "0x" + "60" * 20, "--value", "1")]
    assert sample.run("bundle", "send", *legs)["status"] == "committed"


@pytest.mark.usefixtures("network")
def test_saved_trust_state_follows_the_network_from_its_first_genesis(sample: Sample) -> None:
    bundle_id = sample.run("bundle", "publish", "feed", "again")["id"]
    trust = ["--genesis", "first-genesis.bin"]
    sample.run("proof", "receipt", bundle_id, "--out", "new.receipt", *trust)
    assert sample.run("proof", "verify", "new.receipt", "proofs/commit", *trust) == {"verified": 2, "rejected": 0}


@pytest.mark.usefixtures("network")
def test_receipts_from_before_an_upgrade_verify_with_the_devnets_current_genesis(sample: Sample) -> None:
    sample.run("proof", "receipt", sample.facts["bundles"]["swap"], "--out", "old.receipt")
    files = ["old.receipt", "proofs/commit", "proofs/after-upgrade"]
    result = sample.run("proof", "verify", *files, "--genesis", f"{NETWORK}/genesis.bin")
    assert result == {"verified": len(files), "rejected": 0}
