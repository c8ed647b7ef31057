"""Put an accusation into this validator's lane for each offender that the evidence pool can prove (K3).

The items are unsigned and free, so the node needs no funded key. Validators take turns by rank, and the first
accusation in the log earns the reward for the stake account that it names.
"""

from __future__ import annotations

from collections.abc import Iterable

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.staking.slashing import find_offender
from sequencer.execution.staking.unbonding import StakingRules
from sequencer.ordering.mempool.interface import AddToLane
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.items.accusation import Accusation, ConsensusOffence
from sequencer.protocol.items.outcome import Rejection
from sequencer.protocol.primitives import Address, Height, Instant, ValidatorIndex
from sequencer.replica.relays.ranked_inclusion import InclusionCandidate, RankedInclusion

ACCUSATION_HEIGHTS_PER_RANK = 1
"""Turns restart in each epoch, so a long delay could skip most validators. Duplicates are rare and small."""


class Accuser:
    """Accuses the validators whose offences this node can prove, during one epoch.

    It holds one offence per key until an accusation would have no effect.
    """

    def __init__(
        self,
        engine: ExecutionEngine,
        rules: StakingRules,
        committee: Committee,
        own_index: ValidatorIndex | None,
        add_to_lane: AddToLane | None,
    ) -> None:
        self._engine = engine
        self._rules = rules
        self._account = None if own_index is None else committee.validators[own_index].account
        self._inclusion = RankedInclusion(None, committee.size, None, ACCUSATION_HEIGHTS_PER_RANK)
        self._inclusion.rebind(own_index, committee.size, add_to_lane, committee.epoch)
        self._offences: dict[bytes, ConsensusOffence] = {}
        self._polled_height: Height | None = None

    def add(self, offences: Iterable[ConsensusOffence]) -> None:
        """Queue verified offences, so that `poll` accuses their offenders."""
        for offence in offences:
            self._offences.setdefault(offence.key, offence)
            self._polled_height = None

    def poll(self, now: Instant) -> None:
        """Put accusations into this validator's lane when its turn comes. Call this only while the node keeps up."""
        header = self._engine.header
        if not self._offences or self._account is None or self._polled_height == header.height:
            return
        self._polled_height = header.height
        candidates: dict[Address, InclusionCandidate] = {}
        for offence in list(self._offences.values()):
            offender = find_offender(self._engine.get_system_value, offence, header.time_ms, self._rules)
            if isinstance(offender, Rejection) or offender == self._account:
                del self._offences[offence.key]  # The pool offers it again in the next epoch.
            elif offender not in candidates:
                item = Accusation(self._account, offence).item_bytes
                candidates[offender] = InclusionCandidate(offender, hash_tagged(Tag.ITEM, item), item)
        self._inclusion.include(candidates.values(), header.height, now)
