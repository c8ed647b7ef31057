"""Predict whether the embedded EVM legs of a pending mixed bundle will have the right nonces (A48).

Those legs run only when their bundle is decided, so a trial on the latest state finds the nonce of every queued bundle
but the first too high. A pass therefore advances each account's nonce for the bundles that it expects to commit.
A bundle cannot contain an authorization (EIP-7702), which would advance a further nonce.

A pass visits only the bundles that concern its own rollup. It assumes that those on other rollups commit, but only
where they fill a gap: one that competes for a nonce may just as well be decided later, and lose.
"""

from collections.abc import Container, Mapping
from functools import cached_property
from typing import NamedTuple, TypeAlias

from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.wrapper import read_transparent_wrapper
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.vm.extensions.ethereum.upstream import NotLoadedError

EvmAccount: TypeAlias = tuple[RollupId, bytes]
"""An embedded EVM rollup and an address on it."""


class NonceUse(NamedTuple):
    """The sender and the nonce of a leg."""

    account: EvmAccount
    nonce: int


class NoncePrediction:
    """The next nonces of the accounts at the current point of one pass."""

    def __init__(self, state: ExecutedState, visited: Container[Digest], uses: dict[Digest, list[NonceUse]]) -> None:
        """Start a pass over the `visited` items. `uses` caches the recovered signers, and is shared among passes."""
        self._state = state
        self._visited = visited
        self._uses = uses
        self._next_nonces: dict[EvmAccount, int] = {}

    def has_right_nonces(self, bundle: Bundle) -> bool:
        """Return whether each embedded EVM leg should find its nonce, after the bundles given to `commit`."""
        return self._find_changes(bundle) is not None

    def commit(self, bundle: Bundle) -> None:
        """Advance the nonces for a bundle that is expected to commit."""
        if bundle.ethereum_gas:
            self._next_nonces.update(self._find_changes(bundle) or {})

    def _find_changes(self, bundle: Bundle) -> dict[EvmAccount, int] | None:
        """Return the next nonces of the bundle's accounts after it has run, or None if a leg has a wrong nonce."""
        changes: dict[EvmAccount, int] = {}
        for use in self._list_uses(bundle):
            expected = changes[use.account] if use.account in changes else self._get_next_nonce(use)
            if use.nonce < expected:
                return None
            if use.nonce > expected and use.nonce > self._gap_ends.get((use.account, expected), expected):
                return None
            changes[use.account] = use.nonce + 1
        return changes

    def _get_next_nonce(self, use: NonceUse) -> int:
        if use.account not in self._next_nonces:
            rollup, address = use.account
            try:
                self._next_nonces[use.account] = read_account(self._state.latest.get_state(rollup), address).nonce
            except NotLoadedError:  # A fork has yet to fetch the account, so nothing speaks against the nonce.
                return use.nonce
        return self._next_nonces[use.account]

    @cached_property
    def _gap_ends(self) -> Mapping[tuple[EvmAccount, int], int]:
        """For each nonce that a bundle outside the pass uses, the next one that no such bundle uses."""
        used = {
            use
            for entry in self._state.latest.pending
            if entry.status is Status.PENDING and entry.bundle is not None and entry.id not in self._visited
            for use in self._list_uses(entry.bundle)
        }
        ends: dict[tuple[EvmAccount, int], int] = {}
        for account, nonce in sorted(used, reverse=True):
            ends[account, nonce] = ends.get((account, nonce + 1), nonce + 1)
        return ends

    def _list_uses(self, bundle: Bundle) -> list[NonceUse]:
        embedded = bundle.ethereum_gas.keys() - self._state.amended_genesis.item_rules.executor_sets.keys()
        if embedded and bundle.id not in self._uses:
            self._uses[bundle.id] = _read_uses(bundle, embedded)
        return self._uses.get(bundle.id, [])


def _read_uses(bundle: Bundle, rollups: Container[RollupId]) -> list[NonceUse]:
    legs = [leg for leg in read_transparent_wrapper(bundle, rollups).legs if leg.rollup in rollups]
    return [NonceUse((leg.rollup, leg.transaction.sender), leg.transaction.nonce) for leg in legs]
