"""A trace and a metric say which path a bundle took to its verdict, and a script can keep it off the fast one."""

import pytest

from sequencer import sdk
from sequencer.testing import Checker, Devnet

pytestmark = pytest.mark.devnet(1, "alpha,gamma:transfer:executors=1", time="virtual", seed=1)


def send_swap(devnet, node, conditions=()):
    with sdk.SyncClient(devnet.get_url(node)) as client:
        alice = next(sdk.Account(entry.seed) for entry in client.get_dev_accounts() if entry.name == "alice")
        builder = sdk.BundleBuilder(client.fetch_genesis())
        builder.add_leg("alpha", alice, [sdk.operation("set", "kv/a", 1)])
        builder.add_leg("gamma", alice, [sdk.operation("set", "kv/a", 1)], conditions=conditions)
        return client.get_trace(client.transact(builder, alice).bundle_id)


def count_paths(devnet, node):
    samples = devnet.get_metrics(node).items()
    return {name.split('"')[1]: count for name, count in samples if "verdict_paths_total" in name and count}


def test_trace_and_metric_agree_on_the_path_of_each_bundle(devnet: Devnet):
    devnet.delay("val0", 50)
    fast = send_swap(devnet, "gamma-0")
    assert (fast.verdict_path, fast.decided_at.height) == ("early", fast.ordered_at.height)
    assert "signed by gamma-0\n  took one block" in str(fast)
    assert send_swap(devnet, "val0").verdict_path == "missing"
    assert send_swap(devnet, "gamma-0", [sdk.TimeWindow(1, 2**60)]).verdict_path == "reads_block"
    assert count_paths(devnet, "val0") == {"early": 1, "missing": 1, "reads_block": 1}


def test_proof_of_a_verdict_holds_the_early_one_that_counted(devnet: Devnet):
    devnet.delay("val0", 50)
    trace = send_swap(devnet, "gamma-0")
    with sdk.SyncClient(devnet.get_url("val0")) as client:
        client.fetch_genesis()
        proof = client.get_proof_file("verdict", rollup="gamma", id=trace.id)
    assert proof.attestation.is_early
    assert [verdict.bundle_id for verdict in proof.attestation.verdicts] == [trace.id]


@pytest.mark.parametrize("verb", ["hold", "drop"])
def test_bundle_commits_without_early_verdicts_and_without_commitment_votes_to_its_node(devnet: Devnet, verb):
    intercept = getattr(devnet, verb)
    with intercept("early_verdicts") as early, intercept("commitment_vote", receiver="gamma-0") as votes:
        trace = send_swap(devnet, "gamma-0")
    assert (trace.status.value, trace.verdict_path) == ("committed", "missing")
    assert early.count == 1
    assert votes.count > 0


@pytest.mark.release
def test_checker_exercises_both_paths_and_says_so(devnet: Devnet):
    with Checker(devnet) as checker:
        checker.wait_for_commits()
    (phrase,) = [phrase for phrase in devnet.exercised if phrase.startswith("bundles decided")]
    assert "early verdicts (" in phrase
    assert "ordinary verdicts (" in phrase
