"""The states and transactions of a channel in the `Channels` contract."""

import enum
import secrets
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from examples.typed_data import hash_typed_data
from sequencer.sdk import LocalError
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, get_address, keccak, recover_address

UPDATE_GAS = 120_000
"""Enough for any update, and well below the limit for a transaction that is forced through the L1 (B8)."""
_TERMS = "(address[2],address,uint128[2],uint32,uint32,bytes32)"
_STATE_FIELDS = {"channel": "bytes32", "version": "uint64", "balances": "uint128[2]", "isFinal": "bool"}


class ChannelStatus(enum.Enum):
    """The stage of a channel. Payments are safe only while it is open."""

    FUNDING = 0
    OPEN = 1
    DISPUTED = 2
    CLOSED = 3


class State(NamedTuple):
    """The parties' balances. A final state closes the channel without a dispute period."""

    version: int
    balances: tuple[int, int]
    is_final: bool = False


class SignedState(NamedTuple):
    """A state with the signatures of both parties. Version 0 has none."""

    state: State
    signatures: tuple[bytes, bytes] = (b"", b"")


@dataclass(frozen=True)
class Channel:
    """The terms of a channel, and the contract that enforces them."""

    chain: int
    contract: bytes
    parties: tuple[bytes, bytes]
    token: bytes
    deposits: tuple[int, int]
    dispute_seconds: int = 86_400
    dispute_blocks: int = 43_200
    """A dispute ends once both have passed. An idle rollup seals a block every two seconds."""
    salt: bytes = field(default_factory=lambda: secrets.token_bytes(32))

    @cached_property
    def id(self) -> bytes:
        return keccak(encode_call(f"({_TERMS})", self._terms))

    def hash_state(self, state: State) -> bytes:
        """Return the digest that each party signs. Raise `LocalError` if the balances do not divide the deposits."""
        if min(state.balances) < 0 or sum(state.balances) != sum(self.deposits):
            raise LocalError(f"balances: must not be negative, and must add up to {sum(self.deposits)}")
        values = {
            "channel": self.id,
            "version": state.version,
            "balances": list(state.balances),
            "isFinal": state.is_final,
        }
        return hash_typed_data(
            name="Channels",
            chain=self.chain,
            contract=self.contract,
            struct="State",
            fields=_STATE_FIELDS,
            values=values,
        )

    def verify(self, signed: SignedState) -> None:
        """Raise `LocalError` unless the state and both signatures are valid."""
        digest = self.hash_state(signed.state)
        for index, (party, signature) in enumerate(zip(self.parties, signed.signatures, strict=True)):
            if recover_address(digest, signature) != party:
                raise LocalError(f"signatures[{index}]: must be that of 0x{party.hex()} for this channel and state")

    async def fetch_status(self, evm: EvmClient) -> tuple[ChannelStatus, int]:
        """Return the status and the version that the contract has recorded, as the node reports them."""
        status, version = await evm.read(self.chain, self.contract, "getChannel(bytes32)(uint8,uint64)", self.id)
        return ChannelStatus(status), version

    def make_deposit(self, *, key: bytes) -> list[Call]:
        """Approve and pay the sender's deposit. Send both parties' calls as one bundle."""
        amount = self.deposits[self.parties.index(get_address(key))]
        approval = Call(self.chain, self.token, encode_call("approve(address,uint256)", self.contract, amount), key=key)
        return [approval, self._make_call(key, f"deposit({_TERMS})")]

    def make_update(self, signed: SignedState, *, key: bytes) -> Call:
        """Record a newer state, which closes the channel if it is final. Anyone may send this."""
        signature = f"update({_TERMS},(uint64,uint128[2],bool),bytes[2])"
        return self._make_call(key, signature, signed.state, signed.signatures, gas=UPDATE_GAS)

    def make_dispute(self, *, key: bytes) -> Call:
        """Start to close the channel without the other party. Send `make_update` before the dispute ends."""
        return self._make_call(key, f"dispute({_TERMS})")

    def make_withdrawal(self, chain: int, *, key: bytes) -> Call:
        """Pay the sender's balance on `chain`. Any chain but the channel's requires a `BridgedToken`."""
        return self._make_call(key, f"withdraw({_TERMS},uint256)", chain)

    @property
    def _terms(self) -> tuple[object, ...]:
        return self.parties, self.token, self.deposits, self.dispute_seconds, self.dispute_blocks, self.salt

    def _make_call(self, key: bytes, signature: str, *arguments: object, gas: int | None = None) -> Call:
        return Call(self.chain, self.contract, encode_call(signature, self._terms, *arguments), key=key, gas=gas)
