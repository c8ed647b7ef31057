"""EVM rollups combine with the other features of the simulator, which also runs without the engine (A32-A34, I27)."""

from collections import Counter

import pytest

from sequencer.protocol.items.extensions.courier import make_advance
from sequencer.protocol.items.extensions.inbox import Deposit
from sequencer.testing.simulation.evm.allocation import ESCROW_ROLLUP
from sequencer.testing.simulation.l1 import SimulatedL1
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.runtime.scheduler import SECOND
from tests.support.tools import needs_engine

EVENTS = {
    "transactions_committed",
    "transactions_aborted",
    "bundles_committed",
    "bundles_aborted",
    "delegations",
    "decrypted",
    "rejected_gas_full",
    "blocks_above_minimum_fee",
    "state_sync",
    "validator_joined",
}


@pytest.mark.release
@needs_engine
def test_A32_I27_every_kind_of_traffic_occurs_with_faults_epochs_encryption_and_state_sync() -> None:
    options = SimulationOptions(evm="always", epochs="always", encrypted="always")
    seen = Counter[str]()
    for seed in range(10):
        result = run_seed(seed, options)
        assert result.violations == ()
        seen += Counter(result.evm) + Counter(result.fired)
        if seen.keys() >= EVENTS:
            break
    assert seen.keys() >= EVENTS


@pytest.mark.release
@needs_engine
def test_B11_I27_ether_of_an_l1_message_counts_as_a_deposit(monkeypatch: pytest.MonkeyPatch) -> None:
    message = Deposit(bytes(20), ESCROW_ROLLUP, b"m" * 32, gwei=1)
    draw_entries = SimulatedL1._draw_entries
    monkeypatch.setattr(SimulatedL1, "_draw_entries", lambda chain: [*draw_entries(chain), message])
    result = run_seed(1, SimulationOptions(evm="always", l1="always", faults=(), byzantine=0))
    assert result.violations == ()
    assert result.evm["l1_messages"] > 0


@needs_engine
def test_I15_seed_with_evm_rollups_repeats_its_trace() -> None:
    options = SimulationOptions(evm="always")
    first, second = (run_seed(1, options, end_us=15 * SECOND) for _ in range(2))
    assert first.evm["transactions_committed"] > 0
    assert first.trace_hash == second.trace_hash


@pytest.mark.release
@needs_engine
def test_A57_checker_reports_a_courier_that_advances_too_much(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "sequencer.node.extensions.execution_clients.geth.contents.make_advance",
        lambda to, wei: make_advance(to, 2 * wei),
    )
    results = (
        run_seed(seed, SimulationOptions(faults=(), geth="always", init_economics="always")) for seed in range(10)
    )
    assert any(violation.rule == "A57" for result in results for violation in result.violations)
