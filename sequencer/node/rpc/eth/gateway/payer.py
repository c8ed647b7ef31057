"""The account with which a gateway pays for wrappers, and the rations that protect it from each sender (A39)."""

from __future__ import annotations

from collections import defaultdict

import trio

from p2p.rate_limit import RateLimiter
from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.node.http.cpu_budget import without_cpu_waits
from sequencer.node.rpc.backend import RpcBackend, UnavailableError
from sequencer.node.rpc.eth.backend import EvmBackend
from sequencer.node.rpc.eth.chain import make_error
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.items.bundle import Bundle, Leg
from sequencer.protocol.items.fees import compute_fee
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.items.outcome import Reason, Status
from sequencer.protocol.items.wrapper import MAX_WRAPPER_GAS
from sequencer.protocol.primitives import Digest
from sequencer.sdk.builder import DEFAULT_DECIDE_WITHIN, choose_valid_until

PLAIN_NONCE_KEY = 0
"""Plain wrappers share a nonce key, which keeps them in order. Bundles use the others."""
GAS_BURST, GAS_SHARE = 4 * MAX_WRAPPER_GAS, 8
"""Each sender's bucket of declared gas, which refills by an eighth of the rollup's rate."""
ABORT_BURST, ABORTS_PER_SECOND = 64, 0.5
"""Each sender's bucket of wrappers that do not commit, for which it pays nothing."""
MAX_SENDERS = 16_384


class UnfundedError(UnavailableError):
    """The fee balance of the gateway does not cover a wrapper."""


class Payer:
    """Signs and submits wrappers. A development network has no rations."""

    def __init__(self, node: RpcBackend, backend: EvmBackend, rollup: Rollup, signer: Signer) -> None:
        self.address = signer.public_key
        self._node, self._backend, self._signer = node, backend, signer
        self._locks: defaultdict[int, trio.Lock] = defaultdict(trio.Lock)
        self._gas = RateLimiter(rollup.gas_per_second / GAS_SHARE, GAS_BURST, MAX_SENDERS)
        self._aborts = RateLimiter(ABORTS_PER_SECOND, ABORT_BURST, MAX_SENDERS)

    def spend_gas(self, sender: bytes, gas: int) -> float:
        """Take gas from a sender's ration and return 0, or else return the seconds until the ration suffices."""
        return 0 if self._node.genesis.is_development else self._gas.acquire(sender.hex(), gas, trio.current_time())

    def count_abort(self, sender: bytes) -> None:
        if not self._node.genesis.is_development:
            self._aborts.get_bucket(sender.hex()).charge(1, trio.current_time())

    def charge_bundle(self, sender: bytes, gas: int) -> None:
        """Take the gas of a bundle's leg from its sender's ration, or raise `RpcError`."""
        if delay := self._aborts.get_bucket(sender.hex()).get_delay(trio.current_time(), 1):
            problem, limit = "has had too many aborts", "sender_aborts"
        elif delay := self.spend_gas(sender, gas):
            problem, limit = "has declared too much gas", "sender_gas"
        else:
            return
        message = f"{to_hex(sender)} {problem}; retry in {delay:.1f} s, or pay for the wrapper yourself"
        raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": limit, "retry_after_ms": int(1_000 * delay) + 1})

    def build(self, legs: tuple[Leg, ...], nonce_key: int) -> Bundle:
        """Return the wrapper that would be the nonce key's next."""
        genesis, height = self._node.genesis, self._node.get_executed_state().height
        within = 0 if nonce_key == PLAIN_NONCE_KEY else max(DEFAULT_DECIDE_WITHIN, genesis.item_rules.min_decide_within)
        sequence = self._backend.get_pending_sequence(self.address, nonce_key)
        window = height, choose_valid_until()
        return Bundle(genesis.network_id, self.address, nonce_key, sequence, *window, within, (), legs)

    def check_funds(self, legs: tuple[Leg, ...], nonce_key: int) -> None:
        """Raise `RpcError` unless the fee balance covers a wrapper with these legs."""
        fee = compute_fee(self.build(legs, nonce_key), self._node.genesis.parameters)
        if (balance := self._node.get_executed_state().get_fee_balance(self.address)) < fee:
            problem = f"the gateway {to_hex(self.address)} is UNFUNDED: it has {balance} fee units but needs {fee}"
            raise make_error(f"{problem}; fund it with `sequencer account pay`, or use another executor")

    async def send(self, legs: tuple[Leg, ...], nonce_key: int) -> Digest:
        """Submit a wrapper and return its id, or raise `RpcError` or `UnavailableError`."""
        with without_cpu_waits():
            async with self._locks[nonce_key]:
                wrapper = self.build(legs, nonce_key)
                item = SignedBundle(wrapper, (self._signer.sign(wrapper.signing_bytes),)).item_bytes
                (result,) = await self._node.submit_items([item])
        if (rejection := result.rejection) is None:
            return wrapper.id
        if rejection.reason is Reason.OVERSIZE:
            raise make_error(f"oversized data: the wrapper {rejection.detail}")
        problem = f"{rejection.reason.value} at {rejection.path}: {rejection.detail}"
        error = UnfundedError if rejection.reason is Reason.UNFUNDED else UnavailableError
        raise error(f"the wrapper of the gateway {to_hex(self.address)} was rejected: {problem}")

    def get_status(self, wrapper_id: Digest) -> Status:
        """Return the fate of a recent wrapper. It is INADMISSIBLE if the mempool has dropped it."""
        if self._backend.is_undecided(wrapper_id):
            return Status.PENDING
        status = self._node.get_executed_state().get_decided_status(wrapper_id)
        return Status.INADMISSIBLE if status is None else status
