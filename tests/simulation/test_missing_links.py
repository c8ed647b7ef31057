"""A network keeps working with links that never heal, and pays nothing for that while all links work (F7-F9)."""

from collections import Counter
from collections.abc import Sequence
from itertools import combinations
from typing import Any

import pytest

from sequencer.protocol.chain.commitment import CommitmentCertificate, CommitmentVote
from sequencer.protocol.chain.link_report import LinkReport
from sequencer.protocol.chain.vote import Certificate, Vote
from sequencer.protocol.host.peer_messages import ForwardedProposal, PeerMessage
from sequencer.protocol.parameters import Parameters
from sequencer.testing.simulation.allocation import CANDIDATE_COUNT
from sequencer.testing.simulation.faults.fault import SimulatedFault
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.runtime.network import LOST
from sequencer.testing.simulation.runtime.scheduler import SECOND
from sequencer.testing.simulation.simulator import Simulation

Links = Sequence[tuple[int, int]]

VAL3_DOWN = [(0, 3), (1, 3), (2, 3)]
STAR = [(0, 1), (0, 3), (1, 3)]
HUB = 2
"""The validator at the centre of each star."""
TOPOLOGIES = {
    "one broken link": ([(0, 1)], 4),
    "one validator down and one broken link": ([*VAL3_DOWN, (0, 1)], 3),
    "one validator with one link": ([(0, 3), (1, 3)], 4),
    "star": (STAR, 4),
    "ring": ([(0, 2), (1, 3)], 4),
    "line": ([(0, 2), (0, 3), (1, 3)], 4),
}
"""The broken links, and the number of validators that stay connected."""


def start(broken: Links) -> Simulation:
    """Start four validators with the default parameters, and break links once they have connected."""
    simulation = Simulation(1, SimulationOptions(faults=(), parameters=Parameters()))
    simulation.start()
    simulation.users.start(simulation.client)
    simulation.advance(SECOND)
    simulation.network.partition(broken)
    simulation.advance(3 * SECOND)
    return simulation


def count_certified(simulation: Simulation, validators: int) -> int:
    """Run for ten seconds, and return the fewest heights that one of the first validators has certified."""
    before = max(simulation.history.log)
    simulation.advance(10 * SECOND)
    assert simulation.history.violations == []
    return min(node.store.durable.certified_height for node in simulation.nodes[:validators]) - before


def make_options(broken: Links, *faults: SimulatedFault, **options: Any) -> SimulationOptions:
    """Return options with these lasting link faults, which start after a second."""
    losses = [SimulatedFault("lasting_link_loss", 0, SECOND, SECOND, (one,), (other,)) for one, other in broken]
    return SimulationOptions(plan=(*losses, *faults), **options)


@pytest.mark.parametrize("topology", TOPOLOGIES)
def test_F8_every_connected_validator_certifies_blocks_and_leads_some(topology: str) -> None:
    broken, connected = TOPOLOGIES[topology]
    simulation = start(broken)
    first = max(simulation.history.log) + 1
    assert count_certified(simulation, connected) >= 8
    views = [block.header.view for height, block in simulation.history.log.items() if height >= first]
    assert set(map(simulation.genesis.committee.get_leader, views)) == set(range(connected))


def test_F7_network_with_all_links_reports_and_forwards_nothing() -> None:
    simulation = start([])
    sent: Counter[type] = Counter()
    simulation.network.intercept = lambda source, target, message: sent.update([type(message)])
    assert count_certified(simulation, 4) >= 8
    assert sent[Vote] > 0
    assert sent.keys().isdisjoint({LinkReport, ForwardedProposal, Certificate, CommitmentCertificate})


def test_F8_faulty_validator_that_votes_only_towards_the_hub_does_not_stop_the_others() -> None:
    def withhold(source: int, target: int, message: PeerMessage) -> int | None:
        is_signed = isinstance(message, Vote | CommitmentVote | Certificate | CommitmentCertificate | ForwardedProposal)
        return LOST if source == 3 and target != 2 and is_signed else None

    simulation = start([(0, 1)])
    simulation.network.intercept = withhold
    assert count_certified(simulation, 3) >= 8


def test_D3b_validators_of_a_star_resume_after_a_long_power_cut_although_only_the_hub_greets_them() -> None:
    power_cut = SimulatedFault("power_cut_all", 0, 5 * SECOND, 25 * SECOND, (0, 1, 2, 3))
    result = run_seed(1, make_options(STAR, power_cut))
    assert (result.violations, result.fired["links_left_broken"]) == ((), 3)


@pytest.mark.release
def test_F8_star_decrypts_bundles_and_ends_epochs_on_the_l1() -> None:
    broken = [pair for pair in combinations(range(6), 2) if HUB not in pair]
    result = run_seed(2, make_options(broken, encrypted="always", l1="always"))
    assert result.violations == ()
    assert result.fired["links_left_broken"] >= 6
    assert result.epoch_changes >= 3


@pytest.mark.release
def test_F8_star_whose_hub_never_leads_commits_bundles_on_external_rollups() -> None:
    simulation = Simulation(1, make_options(STAR, powers=(100, 100, 1, 100), external="always"))
    assert HUB not in simulation.genesis.committee.schedule
    result = simulation.run()
    assert (result.violations, result.fired["links_left_broken"]) == ((), len(STAR))
    assert simulation.executors.checker.counts["committed_joint"] > 0


@pytest.mark.release
def test_F8_star_whose_hub_never_leads_slashes_an_equivocator() -> None:
    broken = [pair for pair in combinations(range(5 + CANDIDATE_COUNT), 2) if HUB not in pair]
    options = make_options(
        broken,
        validators=5,
        powers=(100, 100, 1, 100, 100),
        epochs="always",
        byzantine=1,
        behaviours=("equivocating_leader",),
    )
    simulation = Simulation(1, options)
    assert HUB not in simulation.genesis.committee.schedule
    result = simulation.run()
    assert (result.violations, result.fired["links_left_broken"]) == ((), len(broken))
    (equivocator,) = simulation.evidence.equivocators
    assert simulation.reference.staking.stakes[equivocator].is_slashed


def test_F9_validator_that_reaches_only_executors_follows_the_chain_and_gets_its_transactions_ordered() -> None:
    result = run_seed(1, make_options(VAL3_DOWN, external="always"))
    assert (result.violations, result.fired["links_left_broken"]) == ((), 3)


@pytest.mark.release
def test_F9_validator_that_gets_only_headers_from_executors_fetches_the_batches_from_them() -> None:
    result = run_seed(5, make_options(VAL3_DOWN, external="always", backward_sync="always"))
    assert (result.violations, result.fired["links_left_broken"]) == ((), 3)


@pytest.mark.release
def test_I12_simulator_repairs_only_the_links_without_which_no_progress_is_owed() -> None:
    result = run_seed(1, make_options(list(combinations(range(4), 2))))
    assert (result.violations, result.fired["links_left_broken"]) == ((), 3)


@pytest.mark.release
def test_I12_simulator_restarts_only_the_validators_that_a_quorum_needs() -> None:
    result = run_seed(1, make_options([], SimulatedFault("lasting_power_cut", 0, SECOND, SECOND, (0, 1, 2))))
    assert (result.violations, result.fired["nodes_left_down"]) == ((), 1)


def test_B4_validator_that_signs_unfinalized_l1_blocks_cannot_complete_the_connected_quorum() -> None:
    simulation = Simulation(1, SimulationOptions(faults=(), l1="always", unreliable="always"))
    simulation.start()
    (faulty_reader,) = simulation.roles.unreliable
    isolated = (faulty_reader + 1) % 4
    links = [(min(isolated, peer), max(isolated, peer)) for peer in range(4) if peer not in (isolated, faulty_reader)]
    for link in links:
        simulation.injector.lasting.broken[link] = simulation.network.partition([link])
    simulation.quorum.maintain()
    assert simulation.quorum.count_faults()["links_left_broken"] == 1
