"""`sequencer conformance --client` with correct and faulty ledgers."""

import shlex
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from sequencer.api.encoding import encode_json
from sequencer.cli.main import main
from sequencer.testing.conformance.client.samples import BINDING, Samples
from sequencer.testing.ledger import COMMAND, INITIAL_BALANCE, PAYMENT_GAS, make_payment
from tests.support.client_conformance import check_client

SAMPLES = Samples(
    gas=PAYMENT_GAS,
    first=make_payment("bob", "alice", 5, BINDING),
    second=make_payment("alice", "carol", INITIAL_BALANCE + 5, BINDING),
    failing=make_payment("bob", "alice", 10**15, BINDING),
    plain=make_payment("bob", "alice", 5),
    misbound=make_payment("bob", "alice", 5, f"see {BINDING}"),
    forged=None,
)


def make_command(variant: str) -> str:
    return shlex.join([sys.executable, str(Path(__file__).with_name("faulty_ledgers.py")), variant])


def test_check_without_its_sample_is_reported_as_skipped(tmp_path: Path) -> None:
    report = check_client(tmp_path, COMMAND, SAMPLES, "forged")
    assert report["failures"] == []
    assert (report["passed"], report["skipped"]) == (0, 1)


@pytest.mark.release
@pytest.mark.parametrize(("variant", "case"), [("Durable", "crash"), ("EndsEarly", "failed bundle")])
def test_A59_client_that_uses_a_freedom_passes(tmp_path: Path, variant: str, case: str) -> None:
    assert check_client(tmp_path, make_command(variant), SAMPLES, case)["success"]


@pytest.mark.release
@pytest.mark.parametrize(
    ("variant", "case", "evidence"),
    [
        ("CommitsLastTrial", "a trial", "seen no trials"),
        ("ReadsClock", "deterministic", "Expected block 2"),
        ("FailsSomeTrials", "deterministic", "busy"),
        ("RunsPlainBundlesFirst", "later", "Expected REVERT"),
        ("RandomInPlainBundles", "deterministic", "as a plain bundle"),
        ("PaysLessInFullBlocks", "later", "Expected success for bundle 1"),
        ("StoresHeadLater", "crash", "has restarted at block"),
        ("LosesState", "crash", "[second] as block 3"),
        ("ForgetsFailure", "first failure", "`failed`"),
        ("KeepsFailedBundles", "failed bundle", "Expected REVERT"),
        ("UndoesPlainBundles", "plain", "[second] as block 2"),
        ("HashesOnlyNumber", "hashes", "different hashes"),
        ("DoesNotAddGas", "gas", "Expected OUT_OF_GAS for bundle 1"),
        ("SkipsJunk", "first code", "Expected MALFORMED"),
        ("RunsBoundAsPlain", "binding", "Expected REVERT"),
        ("IgnoresParent", "parent", "wrong parent"),
        ("AcceptsOldTokens", "token", "expired"),
    ],
)
def test_A59_A60_faulty_client_fails_its_check(tmp_path: Path, variant: str, case: str, evidence: str) -> None:
    (failure,) = check_client(tmp_path, make_command(variant), SAMPLES, case)["failures"]
    assert evidence in failure["message"]


@pytest.mark.parametrize(
    ("samples", "case", "evidence"),
    [
        (replace(SAMPLES, second=SAMPLES.first), "failed bundle", "Expected REVERT"),
        (replace(SAMPLES, forged=SAMPLES.first), "forged", "signature"),
        (replace(SAMPLES, forged=SAMPLES.failing), "replayed", "twice"),
    ],
)
def test_sample_that_must_fail_but_succeeds_fails_the_check(
    tmp_path: Path, samples: Samples, case: str, evidence: str
) -> None:
    (failure,) = check_client(tmp_path, COMMAND, samples, case)["failures"]
    assert evidence in failure["message"]


def test_client_that_does_not_start_ends_the_run_with_its_output(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    samples = tmp_path / "samples.json"
    samples.write_text(encode_json(SAMPLES))
    assert main(["conformance", "--client", "echo no genesis", "--samples", str(samples)]) == 2
    error = capsys.readouterr().err
    assert "no case could run" in error
    assert error.endswith("last output was:\n      no genesis\n")


@pytest.mark.parametrize("options", [[], ["--samples", "absent.json"], ["--samples", __file__]])
def test_missing_or_invalid_samples_are_refused(options: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["conformance", "--client", COMMAND, *options]) != 0
    assert "--samples" in capsys.readouterr().err
