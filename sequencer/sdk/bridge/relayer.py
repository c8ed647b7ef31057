"""Post the checkpoints of a network to its settlement contract (B2).

Anyone can run a relayer, and it needs no trust, because the contract verifies what it posts. It keeps no state: each
step asks the contract for the epoch that it expects. That makes it recover from restarts, outages, reorganizations and
competing relayers in the same way.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple, NoReturn, Self, TypeAlias

import anyio

from sequencer.api import methods
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.codec import decode
from sequencer.protocol.committee import Validator
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.primitives import Epoch, Height
from sequencer.sdk.bridge.contract import SettlementContract
from sequencer.sdk.bridge.l1 import L1Error, L1Receipt
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ResponseError

MAX_FEE_INCREASES = 8
"""The relayer offers at most 1.25^8, or about six times, the usual fees."""
DEFAULT_REPLACE_SECONDS = 60.0
RECHECK_SECONDS = 1.0

EpochChangeSource: TypeAlias = Callable[[Epoch], Awaitable[EpochChange | None]]
"""Returns the proof that an epoch has ended, or None while it lasts."""


class PostedCheckpoint(NamedTuple):
    """A checkpoint that the contract accepted from this relayer."""

    epoch: Epoch
    height: Height
    receipt: L1Receipt


class Relayer:
    """Posts checkpoints in order. Its key should send no other transactions, because it replaces pending ones."""

    def __init__(
        self,
        contract: SettlementContract,
        key: bytes,
        genesis_validators: Sequence[Validator],
        source: EpochChangeSource,
        *,
        replace_seconds: float = DEFAULT_REPLACE_SECONDS,
    ) -> None:
        """A transaction that is not mined within `replace_seconds` is sent again with higher fees."""
        self._contract = contract
        self._key = key
        self._genesis_validators = genesis_validators
        self._source = source
        self._replace_seconds = replace_seconds
        self._attempt = 0

    @classmethod
    def for_client(
        cls, contract: SettlementContract, key: bytes, client: Client, replace_seconds: float = DEFAULT_REPLACE_SECONDS
    ) -> Self:
        """Return a relayer that takes the epoch changes from a client's nodes."""

        async def fetch(epoch: Epoch) -> EpochChange | None:
            try:
                found = await client.request(methods.GET_EPOCH_CHANGES, methods.EpochChangesParams(epoch, 1))
            finally:
                client.switch_endpoint()  # Taking turns keeps one node from withholding a change.
            return decode(found[0].bytes, EpochChange, "epoch_change") if found else None

        return cls(contract, key, client.genesis.get_committee(0).validators, fetch, replace_seconds=replace_seconds)

    async def step(self) -> PostedCheckpoint | None:
        """Post the next checkpoint and wait until it is mined. Return None if there is nothing to post.

        Raises:
            SequencerError: A node or the L1 failed, or the contract refused. Calling again is always safe.
        """
        epoch = await self._get_epoch()
        if (change := await self._source(epoch)) is None:
            return None
        validators = self._genesis_validators
        if epoch > 0:
            if (previous := await self._source(epoch - 1)) is None:
                return None
            validators = previous.next_validators
        try:
            sent = await self._contract.send_checkpoint(self._key, change, validators, attempt=self._attempt)
            receipt = await self._wait(sent, epoch)
        except (L1Error, ResponseError) as error:
            if _is_pending(error):
                self._attempt = min(self._attempt + 1, MAX_FEE_INCREASES)
            if await self._get_epoch() != epoch:
                return None  # Another relayer came first, or the L1 has reorganized.
            raise
        self._attempt = 0
        return PostedCheckpoint(epoch, change.commitment.height, receipt)

    async def _get_epoch(self) -> Epoch:
        return int(await self._contract.read("anchoredEpochs()(uint64)"))

    async def _wait(self, transaction_hash: bytes, epoch: Epoch) -> L1Receipt:
        """Wait for a receipt, but not for one that a reorganization or another relayer has made useless."""
        deadline = anyio.current_time() + self._replace_seconds
        while True:
            is_expected = await self._get_epoch() == epoch
            try:
                return await self._contract.l1.wait(transaction_hash, min(RECHECK_SECONDS, self._replace_seconds))
            except L1Error as error:
                if not (_is_pending(error) and is_expected and anyio.current_time() < deadline):
                    raise

    async def run(self, report: Callable[[PostedCheckpoint | SequencerError], object], poll_seconds: float) -> NoReturn:
        """Run until cancelled. `report` receives each posted checkpoint, and each error that differs from the last.

        Raises:
            L1Error: The contract is frozen.
        """
        last_error = ""
        while True:
            try:
                posted, last_error = await self.step(), ""
            except SequencerError as error:
                if isinstance(error, L1Error) and error.reason == "Frozen":
                    raise
                if str(error) != last_error:
                    report(error)
                posted, last_error = None, str(error)
            if posted is not None:
                report(posted)
            else:
                await anyio.sleep(poll_seconds)


def describe_report(report: PostedCheckpoint | SequencerError) -> dict[str, object]:
    """Return what `Relayer.run` reported as a JSON object with an `event` and a `message`."""
    if isinstance(report, SequencerError):
        return {"event": "relay_failed", "message": f"cannot post a checkpoint: {report}"}
    epoch, height, receipt = report
    message = f"anchored epoch {epoch} at height {height} in L1 block {receipt.block_number}, {receipt.gas_used:,} gas"
    return {"event": "checkpoint", "epoch": epoch, "height": height, "gas": receipt.gas_used, "message": message}


def _is_pending(error: L1Error | ResponseError) -> bool:
    """Return whether an earlier transaction holds the nonce. Clients word this differently, but share no error code."""
    if isinstance(error, L1Error):
        return error.reason == "not_mined"
    return any(word in error.message.lower() for word in ("underpriced", "already", "replacement"))
