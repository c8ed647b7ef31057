"""List the planted bugs of lanes, order and delivery."""

from __future__ import annotations

from dataclasses import replace

from sequencer.simulation.faults.fault import Fault
from sequencer.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.simulation.scheduler import SECOND
from tests.simulation.planted.edit import Edit
from tests.simulation.planted.plant import HALT, PlantedBug
from tests.simulation.plays import (
    play_fork_above_finality,
    play_gap_below_tip,
    play_lost_push,
    play_restart_with_own_batch,
)

LANES = (
    PlantedBug(
        "own_top_forgotten",
        "L1",
        (
            Edit(
                "replica.recovery:_find_own_top",
                "return (Tip(top, tips[top]), None) if top >",
                "return (None, None) if top >",
            ),
        ),
        ("I9", "L1"),
        play=play_restart_with_own_batch,
        is_random=False,
    ),
    PlantedBug(
        "windows_ignored",
        "L1",
        (
            Edit(
                "lanes.own_lane:OwnLane.get_flush_time",
                " or self.top.position + 1 > floor + self._parameters.lane_window",
                "",
            ),
            Edit(
                "lanes.own_lane:OwnLane.take_pushes",
                "min(self.top.position, receiver.delivered + self._parameters.lane_window)",
                "self.top.position",
            ),
        ),
        ("L1", "L2"),
    ),
    PlantedBug(
        "pushed_newest_first",
        "L2",
        (
            Edit(
                "lanes.own_lane:OwnLane.take_pushes",
                "range(receiver.pushed + 1, last + 1))",
                "range(last, receiver.pushed, -1))",
            ),
        ),
        ("L2",),
    ),
    PlantedBug(
        "no_repush",
        "L2b",
        (
            Edit(
                "lanes.own_lane:OwnLane.on_connected",
                "max(held, delivered), max(held, delivered), now_ms)",
                "max(held, delivered), self.top.position, now_ms)",
            ),
            Edit("lanes.own_lane:OwnLane._compute_repush_ms", "return receiver.progress_ms", "return 10**12"),
        ),
        ("L2b", HALT),
        play=play_lost_push,
    ),
    PlantedBug(
        "have_before_persist",
        "L4",
        (Edit("lanes.lanes:Lanes.flush_have", "effects.append(Broadcast(", "effects.insert(0, Broadcast("),),
        ("L4", "I8"),
    ),
    PlantedBug(
        "have_with_gap",
        "L4",
        (
            Edit(
                "lanes.lane:Lane.may_extend",
                "if header.position != self.top.position + 1:\n        return False",
                "if header.position > self.floor.position:\n        return header.position not in self.chain",
            ),
            Edit("lanes.lane:Lane._note_change", "self.floor.position + len(self.chain)", "max(self.chain, default=0)"),
        ),
        ("L4",),
        play=play_gap_below_tip,
    ),
    PlantedBug(
        "have_choice_forgotten",
        "L4",
        (Edit("lanes.lane:Lane.restore", "{**self._first, **choices}", "dict(choices)"),),
        ("L4",),
        play=play_fork_above_finality,
        is_random=False,
    ),
    PlantedBug(
        "fetch_on_have",
        "L6",
        (
            Edit(
                "lanes.lanes:Lanes.on_have",
                "    tip = Tip(entry.position, entry.digest)\n",
                "    tip = Tip(entry.position, entry.digest)\n"
                "            self.fetch(entry.lane, tip, self._held.lanes[entry.lane].floor, (peer,), now.mono_ms)\n",
            ),
        ),
        ("L6",),
    ),
    PlantedBug(
        "gc_feeds_ordering",
        "O2",
        (
            Edit(
                "ordering.delivery:Delivery._get_lane",
                "self._cut[lane].position)",
                "self._cut[lane].position + (self.lag > 1 and tip.position > self._cut[lane].position))",
            ),
        ),
        ("O2", "I5"),
    ),
)

LOST_BLOCK = (
    Fault("empty_disk", 0, 2 * SECOND, 3 * SECOND, (2,)),
    Fault("isolation", 0, 12 * SECOND, 22 * SECOND, (2,)),
    *(Fault("bit_rot", number, (13 + number) * SECOND, (14 + number) * SECOND, (2,)) for number in range(4)),
)
"""A validator without a vote log starts below a block that it has lost, and nobody tells it what is final."""

LIMITS = (
    PlantedBug(
        "bound_removed",
        "I11",
        (Edit("consensus.core:Consensus.on_vote", "< vote.view <= self.view + FUTURE_VIEWS_MAX", "< vote.view"),),
        ("I11",),
        SimulationOptions(byzantine=1, behaviours=("flooding_peer",)),
    ),
    PlantedBug(
        "restored_chain_not_counted",
        "I11",
        (Edit("lanes.lane:Lane.restore", "    self.restored_position = self.top.position\n", ""),),
        ("I11",),
        SimulationOptions(
            parameters=replace(SIMULATION_PARAMETERS, lane_window=2, lane_window_slack=1, lane_advance_max=4),
            plan=LOST_BLOCK,
        ),
    ),
    PlantedBug(
        "header_asked_without_pause",
        "I14",
        (
            Edit(
                "consensus.header_fetch:HeaderFetch.poll",
                "wanted.due_ms = now_ms + ",
                "wanted.due_ms = now_ms + 1 + 0 * ",
            ),
        ),
        ("I14",),
        SimulationOptions(byzantine=1, behaviours=("flooding_peer",)),
    ),
)

SYNC = (
    PlantedBug(
        "liar_asked_again",
        "I14",
        (Edit("sync.catch_up:CatchUp.verify_answer", "self._heights.pop(peer, None)", "pass"),),
        ("I14",),
        SimulationOptions(byzantine=1, behaviours=("forging_server",)),
    ),
)

ORDER = (
    PlantedBug(
        "delivered_with_holes",
        "O1",
        (
            Edit(
                "ordering.delivery:Delivery.take",
                "whole = [batches for batches in lanes if batches is not None]",
                "whole = [batches or [] for batches in lanes]",
            ),
        ),
        ("O1", "O2"),
    ),
    PlantedBug(
        "tips_only",
        "O2",
        (
            Edit(
                "ordering.total_order:compute_batch_order",
                "    longest",
                "    lanes = [batches[-1:] for batches in lanes]\n    longest",
            ),
        ),
        ("O2",),
    ),
    PlantedBug(
        "order_without_seed",
        "O3",
        (Edit("ordering.total_order:compute_lane_order", "height, header.parent_digest, lane", "height, lane"),),
        ("O3",),
    ),
)

ANSWERS = (
    PlantedBug(
        "accepted_and_lost",
        "O5",
        (
            Edit(
                "lanes.own_lane:OwnLane.build",
                "taken = self._take_items()",
                "taken = self._take_items()\n"
                "    lost = [taken.pop()] if len(taken) > 1 and self.top.position % 4 == 0 else []",
            ),
            Edit("lanes.own_lane:OwnLane.build", "for item_id, _ in taken)", "for item_id, _ in taken + lost)"),
        ),
        ("O5",),
    ),
    PlantedBug(
        "refuses_good",
        "O5",
        (
            Edit(
                "mempool.mempool:Mempool._admit_checked",
                "if isinstance(checked, SignedBundle):",
                "if isinstance(checked, SignedBundle) and checked.id[0] % 4 != self._own_index:",
            ),
        ),
        ("O5",),
    ),
)

BUGS = (*LANES, *LIMITS, *SYNC, *ORDER, *ANSWERS)
