"""The catalogue of floods (memory exhaustion attacks) with the in-memory tables that each one targets (I11)."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from sequencer.protocol.bounds import TableBounds
from sequencer.protocol.parameters import Parameters
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.simulation.checkers.history import RuleViolation
from tests.support.floods import clients, data, votes
from tests.support.floods.harness import PARAMETERS, FloodHarness

FULL_SHARE = 0.9
"""The fraction of its bound that a targeted table must reach."""
FAST_VIEWS = replace(PARAMETERS, view_timeout_base_ms=60, pace_ms=10, idle_ms=60)
"""Short timeouts and little pacing, so that many views pass quickly."""

SLOW_FETCH = replace(FAST_VIEWS, fetch_retry_ms=1_500)
"""A long retry interval, so that fetches from many views are open at once."""

SLOW_LANE = replace(PARAMETERS, batch_interval_ms=2_000, batch_target_bytes=1 << 20)
"""A long batching delay, so that many client requests wait for one batch."""


@dataclass(frozen=True, slots=True)
class Flood:
    """An attack, with the attacker's behaviour and the protocol parameters that it needs."""

    run: Callable[[FloodHarness], None]
    tables: tuple[str, ...]
    """The names of the tables that the attack must fill."""
    behaviour: type[Behaviour] = Behaviour
    parameters: Parameters = PARAMETERS


FLOODS: dict[str, Flood] = {
    "future_votes": Flood(votes.vote_in_future_views, ("future_votes_per_signer", "view_records")),
    "future_proposals": Flood(votes.propose_in_future_views, ("future_proposals_per_leader",)),
    "future_commitments": Flood(votes.sign_future_commitments, ("commitment_votes_per_signer",)),
    "evidence": Flood(votes.send_evidence, ("evidence_per_signer",)),
    "long_chain": Flood(votes.build_long_chain, ("headers_finalized", "own_commitments"), parameters=FAST_VIEWS),
    "unknown_bundles": Flood(votes.attest_unknown_bundles, ("future_lists",)),
    "early_lists": Flood(votes.attest_early, ("early_verdicts",)),
    "long_lane": Flood(data.push_long_lane, ("lane_chain",)),
    "lane_gaps": Flood(data.push_with_gaps, ("lane_reorder_buffer",)),
    "large_batches": Flood(data.push_large_batches, ("lane_retained_bytes",)),
    "empty_batches": Flood(data.push_empty_batches, ("lane_positions_signed",)),
    "unfinalized_batches": Flood(data.push_large_batches_to_victim, ("lane_pushed_bytes",)),
    "announcements": Flood(data.announce_unknown_batches, ("haves_per_peer",)),
    "sync_requests": Flood(
        data.send_sync_requests,
        ("store_requests_open", "peer_views"),
    ),
    "unknown_tips": Flood(
        data.propose_unknown_tips, ("batch_fetches", "batch_requests_per_peer"), data.UnknownTipsLeader, SLOW_FETCH
    ),
    # This flood fills no table, because the victim stops fetching a lane once it has evidence of a fork (L6, X5).
    "forked_tips": Flood(data.propose_unknown_tips, (), data.ForkingLeader, FAST_VIEWS),
    "submission_burst": Flood(clients.submit_burst, ("submissions_checked",)),
    "sequence_gaps": Flood(clients.submit_with_sequence_gaps, ("gapped_entries",)),
    "large_sequence_gaps": Flood(clients.submit_large_with_sequence_gaps, ("gapped_bytes",)),
    "waiting_requests": Flood(clients.submit_faster_than_batching, ("requests_waiting",), parameters=SLOW_LANE),
    "gossip_burst": Flood(clients.gossip_burst, ("gossip_checked",)),
}


@dataclass(frozen=True, slots=True)
class FloodResult:
    """The result of a flood, which passes if both fields are empty."""

    violations: list[RuleViolation]
    unfilled: TableBounds
    """The (peak size, bound) of each targeted table that stayed below `FULL_SHARE`, leaving its bound untested."""


def run_flood(flood: Flood) -> FloodResult:
    """Run a flood against a new network."""
    harness = FloodHarness(flood.behaviour, flood.parameters)
    flood.run(harness)
    peaks = {table: harness.checker.largest[table] for table in flood.tables}
    unfilled = {table: (size, bound) for table, (size, bound) in peaks.items() if size < FULL_SHARE * bound}
    return FloodResult(harness.simulation.history.violations, unfilled)
