"""Seeds with client rollups reach each kind of outcome, and their checker notices bugs in the executor (A58, I16)."""

import pytest
from msgspec import structs

from sequencer.api import execution
from sequencer.api.execution import ExecutionBlock, ExecutionHead
from sequencer.protocol.host.execution_api import CommitBlock, ExecutionCall
from sequencer.replica.extensions.execution_session import ExecutionSession
from sequencer.testing.ledger import Ledger
from sequencer.testing.simulation.executors.ledger import SimulatedLedger
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.simulator import Simulation
from tests.support.tools import needs_engine

OPTIONS = SimulationOptions(faults=(), client="always")
OPTIONS_WITH_DOWNLOAD = structs.replace(OPTIONS, executor_recovery="always")
SEED_WITH_TWO_LIARS = 4
SEED_WITH_FALSE_YES = 13
SEED_WITHOUT_LIARS = 2


def find_violation(seed: int = 0) -> str:
    violation = run_seed(seed, OPTIONS).violations[0]
    return f"{violation.rule}: {violation.detail}"


@pytest.mark.release
@needs_engine
def test_A58_a_few_seeds_reach_every_outcome_and_a_download() -> None:
    combined = structs.replace(OPTIONS, geth="always", encrypted="always", executor_recovery="always")
    results = [run_seed(0, OPTIONS), run_seed(2, combined)]
    assert [result.violations for result in results] == [(), ()]
    expected = {f"client_committed_{kind}" for kind in ("plain", "atomic", "encrypted", "with_ethereum")}
    expected |= {f"client_aborted_{cause}" for cause in ("malformed", "bad_binding", "out_of_gas", "revert")}
    expected |= {"client_aborted_for_another_reason", "client_trials_ended_early", "client_blocks_downloaded"}
    assert expected <= {name for result in results for name in result.fired}


@pytest.mark.release
def test_I16_client_that_loses_the_writes_of_a_block_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    commit = Ledger.commit_block

    def commit_and_forget(ledger: Ledger, block: ExecutionBlock) -> ExecutionHead:
        head = commit(ledger, block)
        ledger.balances.clear()
        return head

    monkeypatch.setattr(Ledger, "commit_block", commit_and_forget)
    assert find_violation().startswith("I16: its execution client has the balances")


@pytest.mark.release
def test_I16_executor_that_commits_bundles_twice_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    choose = ExecutionSession._choose_call

    def repeat_plain_bundles(session: ExecutionSession) -> ExecutionCall | None:
        call = choose(session)
        if not isinstance(call, CommitBlock):
            return call
        plain = tuple(bundle for bundle in call.block.bundles if bundle.no_verdict)
        return CommitBlock(structs.replace(call.block, bundles=call.block.bundles + plain))

    monkeypatch.setattr(ExecutionSession, "_choose_call", repeat_plain_bundles)
    assert find_violation().startswith("I16: its execution client has other bundles")


@pytest.mark.release
def test_A58_executor_that_names_a_wrong_binding_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(execution, "make_binding", lambda signer: "sequencer:")
    assert "got BAD_BINDING" in find_violation()


@pytest.mark.release
def test_A38d_executor_that_continues_after_a_false_yes_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ExecutionSession, "_freeze", lambda *_: None)
    assert "has not stopped at a false YES" in find_violation(SEED_WITH_FALSE_YES)


@pytest.mark.release
def test_A49_executor_that_downloads_a_false_state_from_a_lying_majority_is_not_reported() -> None:
    simulation = Simulation(SEED_WITH_TWO_LIARS, OPTIONS_WITH_DOWNLOAD)
    assert simulation.run().violations == ()
    misled = [node for node in simulation.executors.nodes if node.has_state_from_forgers]
    assert any(isinstance(node.client, SimulatedLedger) for node in misled)


@pytest.mark.release
def test_I16_client_that_loses_writes_in_a_download_from_honest_executors_is_reported(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    copy_from = SimulatedLedger.copy_from

    def copy_and_forget(client: SimulatedLedger, other: SimulatedLedger, last: int) -> None:
        copy_from(client, other, last)
        client.ledger.balances.clear()

    monkeypatch.setattr(SimulatedLedger, "copy_from", copy_and_forget)
    violation = run_seed(SEED_WITHOUT_LIARS, OPTIONS_WITH_DOWNLOAD).violations[0]
    assert violation.detail.startswith("its execution client has the balances")
