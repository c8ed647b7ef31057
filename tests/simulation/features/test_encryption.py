"""Encrypted bundles combine with the other features, and the checkers notice a leak (I25, I26)."""

import pytest

from sequencer.protocol.chain.batch import Batch, BatchHeader, encode_payload
from sequencer.protocol.host.effects import PublishItems
from sequencer.testing.simulation.checkers.encryption import SecrecyChecker
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.simulator import Simulation

OUTCOMES = {
    "committed",
    "aborted_wrong_recipients",
    "aborted_bad_ciphertext",
    "aborted_bad_plaintext_bad_binding",
    "rejected_sequence_used",
    "rejected_unfunded",
    "rejected_expired",
    "rejected_not_yet_valid",
    "l1_forced_encrypted",
}


@pytest.mark.release
def test_I25_I26_every_kind_of_outcome_occurs_with_epochs_executors_and_an_l1() -> None:
    options = SimulationOptions(
        encrypted="always",
        epochs="always",
        external="always",
        l1="always",
        byzantine=1,
        behaviours=("unscreened_lane",),
    )
    seen: set[str] = set()
    for seed in range(50, 70):
        result = run_seed(seed, options)
        assert result.violations == ()
        seen |= {*result.encrypted, *result.fired}
        if seen >= OUTCOMES:
            break
    assert seen >= OUTCOMES


@pytest.mark.release
@pytest.mark.parametrize("action", ["gossiped", "sent", "stored"])
def test_I25_output_with_a_plaintext_that_no_block_has_admitted_is_reported(action: str) -> None:
    simulation = Simulation(0, SimulationOptions(encrypted="always", faults=()))
    node = simulation.nodes[0]
    ciphertexts = tuple(simulation.users.make_item() for _ in range(20))
    assert simulation.encrypting is not None
    plaintexts = tuple(each.plaintext for each in simulation.encrypting.submissions.values() if each.plaintext)
    checker = SecrecyChecker(simulation.history, simulation.encrypting)
    for items, rules in ((ciphertexts, set()), (plaintexts, {"I25"})):
        payload = encode_payload(items)
        batch = Batch(BatchHeader(0, 0, 1, bytes(32), bytes(32), len(payload), len(items)), bytes(64), payload)
        if action == "gossiped":
            checker.on_effect(node, PublishItems(items))
        elif action == "sent":
            checker.on_sent(node, 1, batch)
        else:
            checker.on_synced(node, payload)
        assert {violation.rule for violation in simulation.history.violations} == rules
