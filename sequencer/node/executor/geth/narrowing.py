"""Leave the storage of accounts that a trial does not access out of its checkpoint.

geth loads and hashes every override in each simulation. After a transaction that has rewritten 1,500 slots, that takes
far longer than a small bundle does.

Each transaction is traced with the storage of only some accounts. If it accesses another account with changed storage,
it is traced again with that storage too. A run that has accessed no omitted storage equals a run with all of it.

Single slots and balances are never left out. geth's `prestateTracer` does not report an instruction that runs out of
gas, although the gas of `SSTORE` and `CALL` depends on them. A tracer in JavaScript takes longer than it would save.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from contextlib import suppress
from typing import NamedTuple

from sequencer.api.encoding import to_hex
from sequencer.node.executor.geth.checkpoints import (
    DIFF_TRACER,
    Checkpoint,
    Json,
    Overrides,
    apply_diffs,
    is_exact_diff,
    trace_call,
)
from sequencer.node.executor.geth.connection import Geth
from sequencer.protocol.ethereum.block import Header
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.sdk.errors import ClientError

REQUEST_OVERRIDES = 75
"""The number of overrides that take about as long as a request without any."""
GAS_PER_OVERRIDE = 2_000
"""The gas that takes about as long as one override."""

_ACCOUNT_TRACER = {
    "tracer": "muxTracer",
    "tracerConfig": {
        "prestateTracer": {"disableCode": True, "disableStorage": True, "includeEmpty": True},
        "callTracer": {"onlyTopCall": True},
    },
}
_SYSTEM_CONTRACTS = {"0x000f3df6d732807ef1319fb7b8bb8522d0beac02", "0x0000f90827f1c53a10cb7a02335b175320002935"}
"""The contracts of EIP-4788 and EIP-2935. If they exist, geth updates them before a block, but not before a trace."""


class _Trace(NamedTuple):
    accounts: frozenset[str]
    """The accounts that the transaction accesses."""
    diff: Json | None
    """Its effects, or None if the trial ends with it."""


class _UntraceableError(Exception):
    """A trace would be inexact, or would take longer than it saves."""


class CheckpointNarrower:
    """Narrows the checkpoints of one block, for one trial at a time."""

    def __init__(self, geth: Geth) -> None:
        self._geth = geth
        self._traces: dict[bytes, _Trace] = {}
        """The traces with effects from the latest trial."""
        self._budget = 0
        """The time that further requests may take for this trial, as a number of overrides."""

    async def narrow(
        self, checkpoint: Checkpoint, header: Header, transactions: Mapping[bytes, Transaction], legs: Container[bytes]
    ) -> tuple[Checkpoint, int]:
        """Return a checkpoint, and the number of transactions after it that the trial must run.

        These transactions have the same results as after the given checkpoint, which is returned if nothing is saved.

        Args:
            checkpoint: The checkpoint with all overrides.
            header: The header of the block.
            transactions: All transactions after the checkpoint, by keys that also identify everything before them.
            legs: The keys of the transactions whose failure ends the trial.
        """
        self._budget = sum(len(account["stateDiff"]) for account in checkpoint.overrides.values()) // 2
        self._traces = {key: trace for key, trace in self._traces.items() if key in transactions}
        if checkpoint.payments:  # A trace cannot give a precompile its balance.
            return checkpoint, len(transactions)
        state = checkpoint.overrides
        accessed = set[str]()
        count = 0
        with suppress(ClientError, _UntraceableError):
            for count, (key, transaction) in enumerate(transactions.items(), 1):
                trace = self._traces.get(key) or await self._trace(
                    header, transaction, state, is_leg=key in legs, is_last=count == len(transactions)
                )
                accessed |= trace.accounts
                if trace.diff is None:
                    break
                self._traces[key] = trace
                state = apply_diffs(state, [trace.diff])
            return checkpoint._replace(overrides=_keep_storage(checkpoint.overrides, accessed)), count
        return checkpoint, len(transactions)

    async def _trace(
        self, header: Header, transaction: Transaction, state: Overrides, *, is_leg: bool, is_last: bool
    ) -> _Trace:
        """Trace a transaction that runs on `state`."""
        included = {to_hex(transaction.to)}
        while True:
            overrides = _keep_storage(state, included)
            self._spend(1, transaction, overrides)
            trace = await trace_call(self._geth, header, transaction, overrides, _ACCOUNT_TRACER)
            accounts = frozenset(trace["prestateTracer"])
            if accounts & _SYSTEM_CONTRACTS:
                raise _UntraceableError
            if not any(state[address]["stateDiff"] for address in accounts - included if address in state):
                break
            included |= accounts
        if is_last or (is_leg and "error" in trace["callTracer"]):
            return _Trace(accounts, None)
        self._spend(3, transaction, overrides)
        diff = await trace_call(self._geth, header, transaction, overrides, DIFF_TRACER)
        if not await is_exact_diff(self._geth, header, transaction, overrides, diff):
            raise _UntraceableError
        return _Trace(accounts, diff)

    def _spend(self, requests: int, transaction: Transaction, overrides: Overrides) -> None:
        size = sum(1 + len(account["stateDiff"]) for account in overrides.values())
        self._budget -= requests * (REQUEST_OVERRIDES + size + transaction.gas // GAS_PER_OVERRIDE)
        if self._budget <= 0:
            raise _UntraceableError


def _keep_storage(overrides: Overrides, addresses: Container[str]) -> Overrides:
    """Return the overrides without the storage of other accounts than these."""
    return {
        address: account if address in addresses else account | {"stateDiff": {}}
        for address, account in overrides.items()
    }
