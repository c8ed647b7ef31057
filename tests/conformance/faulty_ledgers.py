"""Variants of the ledger. Run this file with the name of one. All but `Durable` and `EndsEarly` break a rule."""

import os
import pickle
import sys
import time
from hashlib import pbkdf2_hmac, sha256
from typing import TypeAlias
from unittest.mock import patch

from msgspec.structs import replace

from sequencer.api.encoding import from_json
from sequencer.api.execution import ExecutionBlock, ExecutionFailure, ExecutionHead, ExecutionLeg
from sequencer.sdk.execution_server import get_data_directory, serve
from sequencer.testing.ledger import PAYMENT_GAS, Ledger

Results: TypeAlias = list[ExecutionFailure | None]


class Durable(Ledger):
    """Stores its head and balances at each commit, and reads them at a restart."""

    def __init__(self) -> None:
        super().__init__()
        self.path = get_data_directory() / "state"
        if self.path.exists():
            self.head, self.balances = pickle.loads(self.path.read_bytes())

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        super().commit_block(block)
        temporary = self.path.with_suffix(".new")
        temporary.write_bytes(pickle.dumps((self.head, self.balances)))
        os.replace(temporary, self.path)
        return self.head


class EndsEarly(Ledger):
    """Ends a trial at the first bundle that fails."""

    def try_block(self, block: ExecutionBlock) -> Results:
        results = super().try_block(block)
        for index, failure in enumerate(results):
            if failure:
                return results[: index + 1]
        return results


class LosesState(Durable):
    """Keeps its head across a restart, but not its balances."""

    def __init__(self) -> None:
        super().__init__()
        self.balances = {}


class StoresHeadLater(Durable):
    """The stored state is ahead of the stored head during the second half of a commit."""

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        if block.bundles:
            self._compute_costly_hash(block)
            _, changes = self._run_block(block)
            temporary = self.path.with_suffix(".new")
            temporary.write_bytes(pickle.dumps((self.head, self.balances | changes)))
            os.replace(temporary, self.path)
            self._compute_costly_hash(block)
        return super().commit_block(block)

    def _compute_costly_hash(self, block: ExecutionBlock) -> bytes:
        """Do about as much work as a real chain does for a large block."""
        return pbkdf2_hmac("sha256", block.parent, salt=b"", iterations=500_000)


class ForgetsFailure(Durable):
    """Loses the head's record of a failure at a restart."""

    def __init__(self) -> None:
        super().__init__()
        self.head = replace(self.head, failed=None)


class CommitsLastTrial(Ledger):
    """Each trial is right, but the next commit includes its writes, as with ABCI's `FinalizeBlock`."""

    tried: ExecutionBlock | None = None

    def try_block(self, block: ExecutionBlock) -> Results:
        self.tried = block
        return super().try_block(block)

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        if self.tried is not None and self.tried != block:
            self.balances |= self._run_block(self.tried)[1]
        self.tried = None
        return super().commit_block(block)


class ReadsClock(Ledger):
    """Writes the time of the machine into its state."""

    def _pay(self, sender: str, recipient: str, amount: int, changes: dict[str, int]) -> bool:
        changes["last_payment"] = int(time.time())
        return super()._pay(sender, recipient, amount, changes)


class RandomInPlainBundles(Ledger):
    """Writes a random number for each leg without a binding."""

    def _run_leg(self, leg: ExecutionLeg, changes: dict[str, int]) -> list[ExecutionFailure]:
        if leg.binding is None:
            changes["random"] = int.from_bytes(os.urandom(8))
        return super()._run_leg(leg, changes)


class PaysLessInFullBlocks(Ledger):
    """Charges a fee that depends on the number of bundles in the latest trial."""

    def try_block(self, block: ExecutionBlock) -> Results:
        self.fee = len(block.bundles) // 10
        return super().try_block(block)

    def _pay(self, sender: str, recipient: str, amount: int, changes: dict[str, int]) -> bool:
        changes[recipient] = changes.get(recipient, self.get_balance(recipient)) - self.fee
        return super()._pay(sender, recipient, amount, changes)


class FailsSomeTrials(Ledger):
    """Fails every fifth trial, whatever its content."""

    trials = 0

    def try_block(self, block: ExecutionBlock) -> Results:
        self.trials += 1
        if self.trials % 5 == 0:
            return [ExecutionFailure(block.bundles[0].legs[0].index, "REVERT", "the database is busy")]
        return super().try_block(block)


class RunsPlainBundlesFirst(Ledger):
    """Reorders the bundles of a trial."""

    def try_block(self, block: ExecutionBlock) -> Results:
        ordered = tuple(sorted(block.bundles, key=lambda bundle: not bundle.plain))
        results = super().try_block(replace(block, bundles=ordered))
        return [results[ordered.index(bundle)] for bundle in block.bundles]


class KeepsFailedBundles(Ledger):
    """Lets the later bundles of a trial see the writes of a failed one."""

    def try_block(self, block: ExecutionBlock) -> Results:
        changes: dict[str, int] = {}
        return [
            next((failure for leg in bundle.legs for failure in self._run_leg(leg, changes)), None)
            for bundle in block.bundles
        ]


class UndoesPlainBundles(Ledger):
    """Commits plain bundles as if they were atomic."""

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        bundles = tuple(replace(bundle, plain=False) for bundle in block.bundles)
        self.head = replace(super().commit_block(replace(block, bundles=bundles)), failed=None)
        return self.head


class HashesOnlyNumber(Ledger):
    """Computes a block's hash without its content."""

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        self.head = replace(super().commit_block(block), hash=sha256(b"%d" % block.number).digest())
        return self.head


class DoesNotAddGas(Ledger):
    """Lets a leg with enough gas for one payment make any number of them."""

    def _run_leg(self, leg: ExecutionLeg, changes: dict[str, int]) -> list[ExecutionFailure]:
        return super()._run_leg(leg if leg.gas < PAYMENT_GAS else replace(leg, gas=10**9), changes)


class SkipsJunk(Ledger):
    """Reports no failure for a malformed transaction."""

    def _run_leg(self, leg: ExecutionLeg, changes: dict[str, int]) -> list[ExecutionFailure]:
        return [failure for failure in super()._run_leg(leg, changes) if failure.code != "MALFORMED"]


PATCHES = {
    "RunsBoundAsPlain": ("sequencer.api.execution.ExecutionLeg.admits", lambda leg, memo: leg.binding in (None, memo)),
    "AcceptsOldTokens": ("sequencer.api.execution.MAX_CLOCK_SKEW_SECONDS", 3_600),
    "IgnoresParent": ("sequencer.sdk.execution_server._read_block", lambda _, block: from_json(block, ExecutionBlock)),
}

if __name__ == "__main__":
    name = sys.argv[1]
    if name in PATCHES:
        with patch(*PATCHES[name]):
            serve(Ledger())
    else:
        serve(globals()[name]())
