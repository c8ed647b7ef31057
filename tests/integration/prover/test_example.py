"""The example and the guide, which run `sequencer prove` against a devnet."""

import pytest

from sequencer.testing.devnet.api import Devnet
from tests.support.devnet import SHORT_RETENTION, prune_first_blocks
from tests.support.terminal import Terminal
from tests.support.tools import needs_prover


@pytest.mark.release
@pytest.mark.timeout(1_200)
@needs_prover
@pytest.mark.guide("secured-rollups", "example validity")
def test_example_validity_releases_only_the_honest_export_and_ends_with_one_proof(terminal: Terminal) -> None:
    terminal.follow()


@pytest.mark.release
@needs_prover
@pytest.mark.guide("secured-rollups", "Run a prover")
def test_prover_without_once_waits_for_steps(terminal: Terminal) -> None:
    rollups = "vault:transfer:executors=1:security=validity"
    terminal.enter(f"sequencer devnet --validators 1 --rollups {rollups} {SHORT_RETENTION}")
    prune_first_blocks(Devnet.attach())
    urls = {"NODE_URL": terminal.devnet["rpc"], "EXECUTOR_URL": terminal.devnet["executors"][0]["rpc"]}
    assert terminal.run("prove", replace={"ACCOUNT": "carol", **urls}).has_printed("Waiting for steps on vault.")
