"""The kinds and chain ids of an epoch's rollups, and the groups of rollups that follow from them."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from sequencer.protocol.chain.kinds import Kind
from sequencer.protocol.primitives import RollupId


@dataclass(frozen=True, kw_only=True)
class RollupTable:
    """Looks up rollups by kind and by chain id.

    A name that ends in `_rollups` is a collection of rollup ids. A mapping has rollup ids as its keys, unless its name
    ends in `_by_chain_id`.
    """

    kinds: Mapping[RollupId, Kind] = field(default_factory=dict)
    """What each rollup supports, in order of id."""
    chain_ids: Mapping[RollupId, int] = field(default_factory=dict)
    """The chain id of every Ethereum rollup, whoever executes it."""

    @cached_property
    def embedded_rollups(self) -> frozenset[RollupId]:
        """The rollups that validators execute."""
        return frozenset(rollup for rollup, kind in self.kinds.items() if not kind.is_external)

    @cached_property
    def external_rollups(self) -> frozenset[RollupId]:
        """The rollups that only their executors run (A9)."""
        return frozenset(rollup for rollup, kind in self.kinds.items() if kind.is_external)

    @cached_property
    def client_rollups(self) -> frozenset[RollupId]:
        """The rollups that an execution client runs (A38)."""
        return frozenset(rollup for rollup, kind in self.kinds.items() if kind.has_client)

    @cached_property
    def unsecured_rollups(self) -> frozenset[RollupId]:
        """The rollups whose transfers leave when their bundle commits. Those of the others wait for finality (W7)."""
        return frozenset(rollup for rollup, kind in self.kinds.items() if not kind.is_secured)

    @cached_property
    def embedded_evm_rollups(self) -> Collection[RollupId]:
        """The EVM rollups that validators execute, in order of id."""
        return dict.fromkeys(rollup for rollup, kind in self.kinds.items() if kind.is_embedded_evm).keys()

    @cached_property
    def embedded_evm_by_chain_id(self) -> Mapping[int, RollupId]:
        """The id of each embedded EVM rollup."""
        return {self.chain_ids[rollup]: rollup for rollup in self.embedded_evm_rollups}

    @cached_property
    def kinds_by_chain_id(self) -> Mapping[int, Kind]:
        """What each Ethereum rollup supports."""
        return {chain_id: self.kinds[rollup] for rollup, chain_id in self.chain_ids.items()}

    @cached_property
    def secured_kinds(self) -> Mapping[RollupId, Kind]:
        """The kind of each secured rollup (W1)."""
        return {rollup: kind for rollup, kind in self.kinds.items() if kind.is_secured}
