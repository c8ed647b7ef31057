"""The drawn outages bring an application to each outcome that a fault can cause, and its run says which."""

import random
from collections import Counter
from functools import partial

import pytest

from sequencer import sdk
from sequencer.testing import Checker, Devnet, inject_faults
from sequencer.testing.devnet.outcomes import OUTCOMES, find_outcomes
from sequencer.testing.random_faults.episodes import Episode, list_steps
from sequencer.testing.random_faults.fault_list import format_steps
from sequencer.testing.random_faults.outages import draw_outage
from sequencer.testing.random_faults.targets import FaultTargets
from tests.support.waiting import wait_virtual_time

ROLLUPS = "alpha,gamma:transfer:executors=1"


def write_outage(devnet, kind, path):
    targets = FaultTargets.from_devnet(devnet)
    outage = draw_outage(random.Random(1), kind, targets, targets.validators, ())
    path.write_text(format_steps(list_steps([Episode(1, outage.seconds, outage.faults)])))
    return path


@pytest.mark.release
@pytest.mark.parametrize("validators", [1, 4])
@pytest.mark.parametrize(
    ("kind", "wait", "results", "met"),
    [
        ("rollup_outage", {}, {"TIMEOUT:gamma", "SUSPENDED:gamma"}, "TIMEOUT of an external rollup, SUSPENDED"),
        ("quorum_outage", {}, {"not_final"}, "NotFinalError"),
        ("expiring_outage", {"seconds": 900}, {"expired"}, "an expired bundle"),
    ],
)
def test_outage_causes_its_outcomes_and_the_summary_names_them(validators, kind, wait, results, met, tmp_path, capsys):
    def sell(pause_seconds):
        wait_virtual_time(pause_seconds)
        sale = sdk.BundleBuilder(client.genesis)
        for rollup in ("alpha", "gamma") if kind == "rollup_outage" else ("alpha",):
            sale.add_leg(rollup, alice, [sdk.operation("add", "kv/tickets", 1)])
        try:
            seen[client.transact(sale, alice, **wait).reason] += 1
        except sdk.ClientError as error:
            seen[getattr(error, "reason", "")] += 1

    seen = Counter()
    with Devnet(validators, ROLLUPS, time="virtual", seed=1) as devnet, devnet.client() as client:
        alice = sdk.Account(next(entry.seed for entry in client.get_dev_accounts() if entry.name == "alice"))
        # An outage of a lone validator meets only the calls that are under way as it begins.
        workloads = [partial(sell, seconds) for seconds in (0.5, 1.5, 3)]
        inject_faults(devnet, *workloads, seconds=1, faults=write_outage(devnet, kind, tmp_path / "faults.txt"))
    assert results <= seen.keys()
    exercised, unchecked, _ = capsys.readouterr().err.splitlines()
    assert exercised.endswith(f"outcomes that your calls have met: {met}.")
    assert all((outcome in unchecked) != (outcome in met) for outcome in OUTCOMES)


@pytest.mark.release
def test_outcomes_of_the_checker_are_not_those_of_the_application(tmp_path):
    with Devnet(1, ROLLUPS, time="virtual", seed=1) as devnet, Checker(devnet, rate=1) as checker:
        for kind in ("rollup_outage", "quorum_outage"):
            inject_faults(devnet, seconds=1, checker=checker, faults=write_outage(devnet, kind, tmp_path / kind))
    assert checker.count_outcomes()["TIMEOUT"] > 0
    assert devnet.met_outcomes == set()


def test_outcome_in_a_block_that_the_application_reads_is_not_its_own():
    response = b'{"result":{"status":"aborted","reason":"TIMEOUT:gamma"}}'
    assert find_outcomes(b'{"method": "seq_getRawBundle"}', response) == ["TIMEOUT of an external rollup"]
    assert find_outcomes(b'{"method": "seq_getBlock"}', response) == []
