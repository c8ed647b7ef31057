"""Wrap users' Ethereum transactions in wrappers that this executor pays for, and limit each sender (A39).

An aborted wrapper costs its senders nothing, since the client discards its block. The gateway therefore accepts only
transactions that its own client could include, and it rations each sender's aborts.
"""

from __future__ import annotations

from dataclasses import dataclass

import trio

from p2p.rate_limit import RateLimiter
from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.node.executor.client_reader import ClientReader
from sequencer.node.executor.wrapper_index import MAX_RECORDS, Record
from sequencer.node.http.cpu_budget import without_cpu_waits
from sequencer.node.rpc.backend import RpcBackend, UnavailableError
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.evm_bundle import EvmBundle
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.items.legacy_wrapper import make_wrapper_legs
from sequencer.protocol.items.outcome import Reason, Status
from sequencer.protocol.primitives import Digest
from sequencer.replica.replica import Replica
from sequencer.sdk.builder import DEFAULT_DECIDE_WITHIN, DEFAULT_VALID_HEIGHTS

MAX_IN_FLIGHT = 256
"""Each item has at most 64 KiB."""
MAX_IN_FLIGHT_PER_SENDER = 64
ABORT_BURST, ABORTS_PER_SECOND = 64, 0.5
"""The token bucket of each sender, from which every wrapper that does not commit takes one token."""
MAX_SENDERS = 4_096
MAX_ATTEMPTS = 3
"""The wrappers spent on a plain transaction, whose sender expects it to outlast a timeout of the executors."""
NONCE_GAP_SECONDS, NONCE_GAP_POLL_SECONDS = 2.0, 0.1
"""A transaction that overtook its predecessor waits this long for it."""


@dataclass(slots=True)
class Submission(Record):
    """A bundle or plain transaction that this gateway has accepted, with its latest wrapper."""

    attempts: int = 0


class Gateway:
    """Submits the bundles that have a leg on this executor's rollup."""

    def __init__(
        self, rollup: Rollup, signer: Signer, replica: Replica, backend: RpcBackend, reader: ClientReader
    ) -> None:
        self.payer = signer.public_key
        self.records: dict[Digest, Submission] = {}
        """The latest submissions by bundle hash. They do not survive a restart."""
        self._rollup = rollup
        self._signer = signer
        self._replica = replica
        self._backend = backend
        self._reader = reader
        self._in_flight: dict[Digest, tuple[EvmBundle, Submission]] = {}
        self._aborts = RateLimiter(ABORTS_PER_SECOND, ABORT_BURST, MAX_SENDERS)
        self._lock = trio.Lock()

    def is_in_flight(self, bundle_hash: Digest) -> bool:
        """Return whether the bundle's wrapper is undecided, or will be followed by another."""
        entry = self._in_flight.get(bundle_hash)
        return entry is not None and (self._is_undecided(entry[1]) or self._needs_retry(*entry))

    def get_pending_transaction(self, transaction_hash: Digest) -> Transaction | None:
        """Return a plain transaction that is in flight. The legs of bundles are not revealed."""
        if not self.is_in_flight(transaction_hash):
            return None
        bundle, _ = self._in_flight[transaction_hash]
        return bundle.transactions[0] if bundle.is_plain else None

    def _is_undecided(self, record: Submission) -> bool:
        replica = self._replica
        return replica.is_pending(record.wrapper_id) or replica.engine.get_pending(record.wrapper_id) is not None

    def _has_committed(self, record: Submission) -> bool:
        return self._replica.engine.get_decided_status(record.wrapper_id) is Status.COMMIT

    def _needs_retry(self, bundle: EvmBundle, record: Submission) -> bool:
        return bundle.is_plain and record.attempts < MAX_ATTEMPTS and not self._has_committed(record)

    def _list_own_legs(self, bundle: EvmBundle) -> list[Transaction]:
        return [each for each in bundle.transactions if each.chain_id == self._rollup.chain_id]

    def _list_nonces(self, sender: bytes) -> set[int]:
        bundles = (bundle for key, (bundle, _) in self._in_flight.items() if self.is_in_flight(key))
        return {each.nonce for bundle in bundles for each in self._list_own_legs(bundle) if each.sender == sender}

    async def get_pending_nonce(self, sender: bytes) -> int:
        """Return the nonce that follows the sender's committed transactions and those in flight through this node."""
        in_flight = self._list_nonces(sender)  # Listed first, so that a commit during the read is not missed.
        nonce = int(await self._reader.read("eth_getTransactionCount", [to_hex(sender)]), 16)
        while nonce in in_flight:
            nonce += 1
        return nonce

    async def submit(self, bundle: EvmBundle) -> None:
        """Submit transactions that passed the stateless checks, or raise `RpcError` or `UnavailableError`."""
        first_legs = {each.sender: each for each in reversed(self._list_own_legs(bundle))}
        if not first_legs:
            chain = f"chain {self._rollup.chain_id}"
            raise _reject(f"invalid chain id for signer: no transaction is for {chain}; use their rollup's endpoint")
        with trio.move_on_after(NONCE_GAP_SECONDS):
            for sender, leg in first_legs.items():
                while await self.get_pending_nonce(sender) < leg.nonce:  # noqa: ASYNC110
                    await trio.sleep(NONCE_GAP_POLL_SECONDS)
        with without_cpu_waits():
            async with self._lock:
                self._check_capacity(bundle)
                for leg in first_legs.values():
                    await self._check_sender(bundle, leg)
                legs = tuple((each.chain_id or 0, each.hash) for each in bundle.transactions)
                record = Submission(legs, self.payer)
                with trio.CancelScope(shield=True):  # Every wrapper that is paid for must count against its senders.
                    await self._send(bundle, record)
                self._in_flight[bundle.id] = bundle, record
                self.records.pop(bundle.id, None)
                self.records[bundle.id] = record
                if len(self.records) > MAX_RECORDS:
                    del self.records[next(iter(self.records))]

    def _check_capacity(self, bundle: EvmBundle) -> None:
        self._prune()
        if bundle.id in self._in_flight:
            raise _reject("already known")
        if not bundle.is_plain and bundle.terms.valid_until < self._replica.engine.time_ms // 1_000:
            raise _reject("the bundle has expired; sign it with a later validUntil")
        for rollup in bundle.rollups:
            if self._replica.engine.is_suspended(rollup):
                raise UnavailableError(f"{self._backend.genesis.get_rollup(rollup).name} is suspended; retry later")
        if len(self._in_flight) >= MAX_IN_FLIGHT:
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, "txpool is full; retry later", {"limit": "gateway"})

    async def _check_sender(self, bundle: EvmBundle, first: Transaction) -> None:
        sender, address = first.sender, to_hex(first.sender)
        if len(in_flight := self._list_nonces(sender)) >= MAX_IN_FLIGHT_PER_SENDER:
            message = f"account limit exceeded: {address} has {len(in_flight)} transactions in flight; wait for them"
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "sender_in_flight"})
        if delay := self._aborts.get_bucket(address).get_delay(trio.current_time(), 1):
            message = f"too many bundles of {address} have aborted; retry in {delay:.0f} s"
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "sender_aborts"})
        expected = await self.get_pending_nonce(sender)
        if first.nonce in in_flight:
            raise _reject(
                f"replacement transaction underpriced: nonce {first.nonce} is in flight and cannot be replaced"
            )
        if first.nonce != expected:
            problem = "too low" if first.nonce < expected else "too high"
            raise _reject(f"nonce {problem}: address {address}, tx: {first.nonce} state: {expected}")
        cost = sum(bundle.get_max_cost(each) for each in self._list_own_legs(bundle) if each.sender == sender)
        if (balance := int(await self._reader.read("eth_getBalance", [address]), 16)) < cost:
            raise _reject(f"insufficient funds for gas * price + value: address {address} have {balance} want {cost}")

    async def _send(self, bundle: EvmBundle, record: Submission) -> None:
        genesis, height = self._backend.genesis, self._replica.engine.height
        wrapper = Bundle(
            chain_id=genesis.chain_id,
            payer=self.payer,
            channel=0,
            sequence=self._replica.get_pending_sequence(self.payer, 0),
            valid_from=height,
            valid_until=height + DEFAULT_VALID_HEIGHTS,
            decide_within=max(DEFAULT_DECIDE_WITHIN, genesis.item_rules.min_decide_within),
            deps=(),
            legs=make_wrapper_legs(bundle, self.payer),
        )
        record.attempts += 1
        item = SignedBundle(wrapper, (self._signer.sign(wrapper.signing_bytes),)).item_bytes
        (result,) = await self._backend.submit_items([item])
        if (rejection := result.rejection) is None:
            record.wrapper_id = wrapper.id
        elif rejection.reason is Reason.OVERSIZE:
            raise _reject(f"oversized data: the wrapper {rejection.detail}")
        else:
            problem = f"{rejection.reason.value} at {rejection.path}: {rejection.detail}"
            raise UnavailableError(f"the wrapper of the gateway {to_hex(self.payer)} was rejected: {problem}")

    def _prune(self) -> None:
        for key in [each for each in self._in_flight if not self.is_in_flight(each)]:
            bundle, record = self._in_flight.pop(key)
            for sender in {each.sender for each in self._list_own_legs(bundle)}:
                aborts = record.attempts - self._has_committed(record)
                self._aborts.get_bucket(to_hex(sender)).charge(aborts, trio.current_time())

    async def run(self) -> None:
        """Forget decided wrappers and resend aborted plain transactions after each block, until cancelled."""
        update_count = 0
        while True:
            update_count = await self._backend.wait_for_update(update_count)
            await self._retry()

    async def _retry(self) -> None:
        async with self._lock:
            self._prune()
            for bundle, record in self._in_flight.values():
                is_due = not self._is_undecided(record) and self._needs_retry(bundle, record)
                if is_due and not self._replica.engine.is_suspended(self._rollup.id):
                    try:
                        await self._send(bundle, record)
                    except (RpcError, UnavailableError):
                        return


def _reject(message: str) -> RpcError:
    return RpcError(ErrorCode.SERVER_ERROR, message)
