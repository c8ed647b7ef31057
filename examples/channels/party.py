"""One side of a channel, which stores each state before it releases its signature.

The payer calls `propose`, the payee answers with `accept`, and the payer calls `confirm`. After a restart or a lost
message, the payer sends `Party.proposal` again. The application carries these messages.

Each payment is one round. In round r the first party proposes version 2r and the second 2r + 1, so nobody signs two
states of one version. If proposals cross, the second party's wins, and the first party pays again in the next round.
"""

from pathlib import Path
from typing import NamedTuple

import msgspec

from examples.channels.contract import Channel, SignedState, State
from sequencer.node.toolkit import Disk
from sequencer.sdk import LocalError
from sequencer.sdk.evm import get_address, sign_digest


class Proposal(NamedTuple):
    """A state with the signature of the party that proposes it."""

    state: State
    signature: bytes


class _Record(NamedTuple):
    """The contents of a party's file."""

    identity: str
    """The chain, contract, channel and party to which the file belongs."""
    latest: SignedState
    proposal: Proposal | None = None


class Party:
    """Makes and accepts payments. Only one process may use its file, and an old copy of the file can lose funds."""

    def __init__(self, channel: Channel, key: bytes, path: Path, disk: Disk | None = None) -> None:
        """Load the file at `path`, or start from the deposits. Raise `LocalError` if the key or the file is wrong."""
        if get_address(key) not in channel.parties:
            raise LocalError("key: must belong to one of the channel's parties")
        self.channel = channel
        self.index = channel.parties.index(get_address(key))
        self._key = key
        self._path = path
        self._disk = disk or Disk()
        identity = f"{channel.chain}/{channel.contract.hex()}/{channel.id.hex()}/{self.index}"
        try:
            self._record = msgspec.json.decode(path.read_bytes(), type=_Record)
        except FileNotFoundError:
            self._record = _Record(identity, latest=SignedState(State(version=0, balances=channel.deposits)))
        except msgspec.DecodeError as error:
            raise LocalError(f"{path}: is damaged ({error}); close the channel with the watchtower's state") from error
        if self._record.identity != identity:
            raise LocalError(f"{path}: belongs to another channel or party; use another file")

    @property
    def latest(self) -> SignedState:
        """The newest state that both parties have signed."""
        return self._record.latest

    @property
    def proposal(self) -> Proposal | None:
        """This party's unanswered proposal, or None. The other party can enforce it even without answering."""
        return self._record.proposal

    @property
    def balance(self) -> int:
        return self.latest.state.balances[self.index]

    def propose(self, amount: int, *, is_final: bool = False) -> Proposal:
        """Sign a state that pays `amount` to the other party, or raise `LocalError`."""
        self._require_not_final(is_closing=False)
        if self.proposal is not None:
            raise LocalError("the previous proposal is unanswered; send it again or start a dispute")
        if not 0 <= amount <= self.balance:
            raise LocalError(f"amount: must be in 0..{self.balance}, not {amount}")
        first, second = self.latest.state.balances
        balances = (first - amount, second + amount) if self.index == 0 else (first + amount, second - amount)
        state = State(self._get_next_version(self.index), balances, is_final)
        proposal = Proposal(state, sign_digest(self._key, self.channel.hash_state(state)))
        self._save(self.latest, proposal)
        return proposal

    def accept(self, proposal: Proposal) -> bytes:
        """Return this party's signature for a proposal that does not lower its balance, or raise `LocalError`."""
        state = proposal.state
        if state == self.latest.state:  # The first answer was lost.
            return self.latest.signatures[self.index]
        self._require_not_final(is_closing=state.is_final)
        expected = self._get_next_version(proposer=1 - self.index)
        if state.version != expected:
            raise LocalError(f"version: must be {expected}, not {state.version}")
        if self.proposal is not None and self.proposal.state.version > state.version:
            raise LocalError("version: the proposals crossed; accept this party's, and then propose again")
        if state.balances[self.index] < self.balance:
            raise LocalError(f"balances[{self.index}]: must be at least {self.balance}")
        signature = sign_digest(self._key, self.channel.hash_state(state))
        self._complete(state, signature, proposal.signature)
        return signature

    def confirm(self, signature: bytes) -> None:
        """Store the other party's answer to the proposal, or raise `LocalError`."""
        if self.proposal is None:
            raise LocalError("signature: no proposal is waiting for an answer")
        self._complete(self.proposal.state, self.proposal.signature, signature)

    def _get_next_version(self, proposer: int) -> int:
        next_round = self.latest.state.version // 2 + 1
        return 2 * next_round + proposer

    def _require_not_final(self, *, is_closing: bool) -> None:
        """Raise `LocalError` if this party has signed a final state, whose holder could undo any later payment.

        With `is_closing`, an unanswered final proposal is allowed, because both parties may propose to close at once.
        """
        has_proposed_final = self.proposal is not None and self.proposal.state.is_final
        if self.latest.state.is_final or (has_proposed_final and not is_closing):
            raise LocalError("this party has signed a final state; close the channel")

    def _complete(self, state: State, own_signature: bytes, other_signature: bytes) -> None:
        """Store a state as the latest one, or raise `LocalError` if it or a signature is invalid."""
        signatures = (own_signature, other_signature) if self.index == 0 else (other_signature, own_signature)
        signed = SignedState(state, signatures)
        self.channel.verify(signed)
        self._save(signed, proposal=None)

    def _save(self, latest: SignedState, proposal: Proposal | None) -> None:
        record = self._record._replace(latest=latest, proposal=proposal)
        self._disk.replace(self._path, msgspec.json.encode(record))
        self._record = record
