"""Committees, stakes, votes and the evidence against validators."""

from msgspec import Struct

from sequencer.api.encoding import U64, Amount, Hex, Hex32
from sequencer.api.results.common import EncodedObject
from sequencer.protocol.display import readable


class HostInfo(Struct, frozen=True):
    """The peer id and multiaddress of a libp2p host."""

    peer_id: str
    address: str | None
    """The address in the answering node's settings, if it has one."""


class ValidatorInfo(Struct, frozen=True):
    """A validator, with its hosts for consensus votes, batch data and non-validator peers."""

    index: int
    name: str
    public_key: Hex32
    power: int
    account: Hex32
    """The account that owns the stake."""
    votes: HostInfo
    data: HostInfo
    open: HostInfo


class ValidatorsResponse(Struct, frozen=True):
    """The validator set of an epoch."""

    epoch: int
    total_power: int
    quorum_power: int
    validators_hash: Hex32
    validators: tuple[ValidatorInfo, ...]
    leader_schedule: tuple[int, ...]
    """One cycle of leaders as validator indices. The leader of view v is at position v modulo the length (E7)."""


class NextCommitteeResponse(Struct, frozen=True):
    """The next epoch's committee, with the proof that a client needs before it encrypts for it (H11)."""

    epoch: U64
    """The epoch that follows that of the commitment."""
    validators: Hex
    """The encoded validators, including their encryption keys."""
    proof: Hex
    """The encoded chain of the latest certified commitment, whose `next_validators_hash` covers `validators`."""


class StakeInfo(Struct, frozen=True):
    """An account's stake in fee units, and the voting power of its validator."""

    account: Hex32
    name: str | None
    """None if the account has not registered keys."""
    bonded: Amount
    unbonding: Amount
    is_slashed: bool
    is_offline: bool
    """Whether its validator had missed most of its views when the last epoch ended (K5)."""
    is_jailed: bool
    """Whether it is left out of elections until it sends `unjail` (K5)."""
    counted: Amount
    """The part of its stake that gives it power in the next epoch (K1d)."""
    power: int
    next_power: int
    """The power in the next epoch. A change of stake shows here only after the current epoch has ended (E1)."""
    release_epoch: int | None
    """The unbonding stake is released no earlier than at the start of this epoch (K4)."""


@readable("total_staked", "stakes")
class StakesResponse(Struct, frozen=True):
    """The stakes after a block."""

    height: U64
    epoch: int
    stake_unit: Amount
    """The least stake that gives voting power."""
    total_staked: Amount
    """The bonded and unbonding stake of all accounts."""
    slashing_count: int
    stakes: tuple[StakeInfo, ...]


@readable("name", "rule", "amount")
class SlashingInfo(Struct, frozen=True):
    """An account that has lost its stake because it equivocated or signed a false result (K3, W5)."""

    index: int
    account: Hex32
    name: str | None
    rule: str
    """The offence: `X1` to `X6`, `B1` for two L1 checkpoints, `W7` for a false YES or `W12` for a false assertion."""
    epoch: int
    """The epoch of the offence."""
    height: U64
    """The block that took the stake."""
    amount: Amount
    accuser: Hex32 | None
    reward: Amount
    """The part of `amount` that the accuser received. The rest was burned."""


class ViewInfo(Struct, frozen=True):
    """The indices of the validators from which the node has seen each kind of vote in one view."""

    epoch: int
    view: int
    notarize: tuple[int, ...]
    finalize: tuple[int, ...]
    nullify: tuple[int, ...]
    certificates: tuple[str, ...]
    """The kinds of vote for which the node has seen a quorum: `notarize`, `nullify` or `finalize`."""
    abstention: str | None = None
    """Why this node has not voted to notarize a block, as a phrase that follows its name."""
    is_objection: bool = False
    """Whether the abstention concerns a proposal that the node has checked. Otherwise it had none."""
    waiting: str | None = None
    """In the current view of a committee member, what it awaits, as a phrase that follows its name."""


class EvidenceInfo(EncodedObject, frozen=True, omit_defaults=True):
    """Proof that a validator misbehaved, or an executor certificate that the node disputes (rule A12b).

    Exactly one of `view`, `position` (in a lane), `height` and `bundle_id` is set.
    """

    index: int
    id: Hex32
    rule: str
    offence: str
    epoch: int
    digests: tuple[Hex32, ...]
    validator: str | None = None
    signer: int | None = None
    rollup: str | None = None
    executors: tuple[str, ...] = ()
    bundle_id: Hex32 | None = None
    view: int | None = None
    position: int | None = None
    height: int | None = None
