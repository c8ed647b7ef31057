"""The results of JSON-RPC methods and the payloads of server-sent events.

The server builds these structs and the SDK decodes them. Decoding ignores unknown fields, so a node can add fields
without breaking older clients. A result is only one node's report. A client that does not trust the node verifies the
fields named `proof` and `bytes` against the genesis.

An item is any entry of a block, and most items are bundles. An item is *decided* once it has committed or aborted,
and *resolved* once the earlier items that it depends on are resolved too. A *commitment* holds the Merkle roots of an
executed block, and a *certificate* is a quorum of validator signatures on a commitment.
"""

from __future__ import annotations

import enum
from typing import Annotated, Literal, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType, field

from sequencer.api.encoding import U64, Amount, Hex, Hex32, ReasonText, StateValueText, documented_as
from sequencer.protocol.chain.genesis import RollupKind, Security
from sequencer.protocol.results.executed import VerdictSource
from sequencer.protocol.security.records import StepStatus

MAX_BLOCKS_PER_QUERY = 100

ItemStatus: TypeAlias = Literal["committed", "aborted", "inadmissible", "pending"]
"""The status of an ordered item. An inadmissible item has no effect and pays no fee."""
Finality: TypeAlias = Literal["certified", "anchored"]
PredictedStatus: TypeAlias = Literal["commit", "abort", "inadmissible", "unknown"]
VerdictText: TypeAlias = Annotated[str, documented_as(Literal["yes", "no"])]
DROPPED_STATUSES = {
    "replaced": "was replaced by another with the same payer, channel and sequence number",
    "expired": "expired before it was included",
    "inadmissible": "was not admitted and had no effect; it can be sent again",
    "evicted": "was evicted from the mempool; it can be sent again",
}
"""The statuses of a transaction that a node has given up on, each with an explanation. They end every wait."""


class EncodedObject(Struct, frozen=True):
    """Base class of results that include their canonical encoding, which is the only field that a verifier reads."""

    bytes: Hex


class RejectionInfo(Struct, frozen=True):
    """The reason code and the offending field of a rejected transaction. Paths start at `$`, the transaction."""

    reason: str
    path: str
    detail: str


class FailureInfo(Struct, frozen=True):
    """The first condition or operation that failed on a rollup. `expected` and `actual` are unproven diagnostics."""

    rollup: str
    code: str
    path: str
    expected: str
    actual: str


class SubmissionResponse(Struct, frozen=True, omit_defaults=True):
    """The result for one transaction of a bulk submission. `reason`, `path` and `detail` describe a rejection."""

    id: Hex32 | None
    """None if the transaction's JSON was invalid."""
    status: Annotated[str, documented_as(Literal["accepted", "held", "rejected"])]
    """`accepted` (in a durable batch), `held` (waiting in the mempool) or `rejected`."""
    reason: str = ""
    path: str = ""
    detail: str | None = None
    retry_after_ms: int | None = None
    """Set if and only if the node had no capacity, in which case `id` is None."""
    already_known: bool = False


class SubmissionsResponse(Struct, frozen=True):
    """One result per submitted transaction, in order."""

    results: tuple[SubmissionResponse, ...]


class SimulationResponse(Struct, frozen=True):
    """The predicted outcome of a transaction if it were the only item of the block after `height`."""

    predicted_status: PredictedStatus
    """`unknown` if no evaluated leg fails, but a rollup is unevaluated or a dependency is undecided.

    An admissible encrypted bundle is `unknown` as well, and its `fee` excludes that of its plaintext.
    """
    height: U64
    reason: str
    fee: Amount
    rejection: RejectionInfo | None
    failures: tuple[FailureInfo, ...]
    unevaluated_rollups: tuple[str, ...]
    """The external rollups that the transaction touches and this node does not execute."""


class _SubmissionFlags(Struct, frozen=True, kw_only=True):
    already_known: bool | UnsetType = UNSET
    """True in the response to a submission if the mempool had the same transaction before."""


class TransactionStatus(_SubmissionFlags, frozen=True):
    """A transaction's id and status."""

    id: Hex32
    status: Annotated[str, documented_as(Literal["accepted", "held"])]


class TransactionInfo(TransactionStatus, frozen=True):
    """A transaction's status, with its position in the log and its result, which are None until it is ordered."""

    status: Annotated[str, documented_as(BundleStatus)]
    height: U64 | None = None
    index: U64 | None = None
    reason: str | None = None
    fee: Amount | None = None


class LegPosition(Struct, frozen=True):
    """A leg's index among its rollup's legs in the block."""

    rollup: str
    leg_hash: Hex32
    position: int


class ReceiptResponse(TransactionInfo, frozen=True, kw_only=True):
    """A transaction's status and diagnostics and, once it is final, the positions of its legs and the proof file."""

    failures: tuple[FailureInfo, ...]
    is_final: bool
    legs: tuple[LegPosition, ...] | None
    proof: Hex | None
    finality: Finality | None = None
    """None until there is a proof. The outcome is then `certified` by a quorum, and later `anchored` on the L1."""
    steps: dict[str, StepStatus | None] = field(default_factory=dict)
    """After a commit, the status on each secured rollup. It is None once the node no longer knows it (W7)."""


SendResponse: TypeAlias = Annotated[TransactionStatus, documented_as(TransactionStatus, ReceiptResponse)]


class BundleStatus(str, enum.Enum):
    """The lifecycle state of a bundle. A bundle takes effect on all of its rollups or on none (A8)."""

    UNKNOWN = "unknown"
    """Never seen by this node, or pruned."""
    PENDING = "pending"
    """In the mempool, or ordered and undecided."""
    COMMITTED = "committed"
    ABORTED = "aborted"
    EXPIRED = "expired"
    """The validity window ended before the bundle was admitted."""
    REPLACED = "replaced"
    """Another bundle used the same payer, channel and sequence number (A18)."""
    EVICTED = "evicted"
    """This node dropped it from its mempool. It can be resubmitted, and another node may still order it (O8)."""
    INADMISSIBLE = "inadmissible"
    """Ordered without effect for another reason. The bundle can be resubmitted."""


class LogPosition(Struct, frozen=True, omit_defaults=True):
    """A block and, where it applies, the index of an item in that block."""

    height: int
    index: int | None = None


class RootsInfo(Struct, frozen=True):
    """A rollup's resolved height and Merkle roots in one commitment."""

    resolved_height: int
    state_root: Hex32
    receipt_root: Hex32
    outbox_root: Hex32


class LegTrace(Struct, frozen=True):
    """One leg of a bundle, with the verdict of its rollup."""

    index: int
    rollup: str
    signer: Hex
    """An Ed25519 key, or the 20-byte sender of an Ethereum transaction."""
    leg_hash: Hex32
    position: int | None
    """The index among the rollup's legs in the block, once the bundle is final."""
    verdict: VerdictText | None
    """None if no verdict has counted."""
    source: VerdictSource | None
    reason: str | None
    expected: str | None
    """Like `actual`, set only on the leg that failed."""
    actual: str | None
    roots: RootsInfo | None
    """At the height that decided the bundle."""
    signers: tuple[str, ...] | None
    """The executors that signed the verdict of an external rollup."""


class WaitInfo(Struct, frozen=True):
    """An earlier, unresolved item that a rollup's verdict depended on."""

    rollup: str
    id: Hex32


class VerdictCertificateInfo(Struct, frozen=True):
    """A verdict signed by an external rollup's executors, and its position in the log (A9)."""

    height: int
    index: int
    id: Hex32
    rollup: str
    verdict: VerdictText
    reason: str
    assumption: Hex32
    """A digest of the earlier outcomes that the verdict assumes."""
    outputs: tuple[tuple[int, str, Amount], ...]
    """The leg index, name and value of each output that another rollup uses."""
    signers: tuple[str, ...]
    accepted: bool
    rejection_reason: str
    item: Hex


class BundleReceiptResponse(Struct, frozen=True):
    """The full trace of a bundle. A field is None if it is not determined yet or the node no longer has it."""

    id: Hex32
    status: BundleStatus
    ordered_at: LogPosition | None
    decided_at: LogPosition | None
    deadline: int | None
    """The last height at which an ordered, undecided bundle can be decided."""
    reason: str | None
    fee: Amount | None
    replaced_by: Hex32 | None
    payer: Hex32 | None
    channel: int | None
    sequence: int | None
    valid_until: int | None
    deps: tuple[Hex32, ...] | None
    legs: tuple[LegTrace, ...] | None
    waited_for: tuple[WaitInfo, ...]
    certificates: tuple[VerdictCertificateInfo, ...]
    failures: tuple[FailureInfo, ...]
    is_encrypted: bool
    """Whether this is an encrypted bundle. It commits if its plaintext is admitted, whatever that then does (H9)."""
    plaintext_id: Hex32 | None
    """The id of an encrypted bundle's plaintext, once that is an item of a block. It is unproven."""
    is_decrypted: bool
    """Whether this is the plaintext of an encrypted bundle."""
    is_final: bool
    proof: Hex | None
    finality: Finality | None = None
    """None until there is a proof. The outcome is then `certified` by a quorum, and later `anchored` on the L1."""
    steps: dict[str, StepStatus | None] = field(default_factory=dict)
    """After a commit, the status on each secured rollup. It is None once the node no longer knows it (W7)."""


class L1ReaderStatus(Struct, frozen=True):
    """A node's own connection to the L1."""

    state: Literal["connected", "unavailable", "halted"]
    """A node halts when it sees a finalized L1 block change (B7)."""
    finalized_block: U64 | None
    """The number of the highest finalized L1 block that the node has seen."""
    finalized_count: U64 | None
    """The number of inbox entries in that block's state."""
    error: str | None = None
    """Why the latest poll failed, if it did."""
    freezable_in_seconds: U64 | None = None
    """The time until anyone can freeze the contract, as far as finalized blocks show. None if no entry waits (B9)."""


class BridgeStatusResponse(Struct, frozen=True):
    """What the log has learned from the L1 contract's inbox, as of `height`."""

    l1_chain_id: U64
    contract: Hex
    height: U64
    inbox_count: U64
    """The number of executed inbox entries."""
    inbox_hash: Hex32
    ether_deposited: Amount
    """The sum of the executed deposits in gwei."""
    anchored_epochs: U64
    """The number of epochs whose checkpoints are in finalized L1 blocks."""
    anchored_height: U64
    """The height of the latest such checkpoint."""
    is_frozen: bool
    """Whether the contract has been frozen. Ether transfers above `anchored_height` are then void (B10)."""
    reader: L1ReaderStatus | None
    """None if the node has no `l1.url`."""


class CommitmentInfo(EncodedObject, frozen=True):
    """A block's commitment."""

    digest: Hex32
    parent: Hex32
    validators_hash: Hex32
    batch_root: Hex32
    pending_root: Hex32
    outcome_root: Hex32
    exec_root: Hex32


class MemberInfo(Struct, frozen=True):
    """A member of a committee."""

    name: str
    public_key: Hex32
    power: int


class EpochChangeInfo(EncodedObject, frozen=True):
    """The proof that an epoch has ended."""

    epoch: int
    height: int
    """The height of the epoch's closing block."""
    time_ms: int
    digest: Hex32
    """The digest of that block's commitment. With `epoch`, it is a starting point for a light client."""
    signers: tuple[int, ...]
    next_validators: tuple[MemberInfo, ...]


class CertificateInfo(EncodedObject, frozen=True):
    """A certificate, with its signers as validator indices. Also the payload of the `certificate` event."""

    height: int
    digest: Hex32
    signers: tuple[int, ...]


class NamespaceInfo(Struct, frozen=True):
    """The Merkle leaves and roots of one rollup in a block. Namespace 0 has one leaf per item."""

    id: U64
    rollup: str
    leaves: tuple[Hex, ...]
    resolved_height: int | None
    state_root: Hex32 | None
    receipt_root: Hex32 | None
    outbox_root: Hex32 | None


class ItemResultInfo(Struct, frozen=True):
    """The result of an item in the block that ordered it."""

    index: int
    id: Hex32
    status: ItemStatus
    reason: ReasonText
    fee: Amount


class OutcomeInfo(Struct, frozen=True):
    """A leaf of a block's outcome tree. The item may have been ordered in an earlier block."""

    id: Hex32
    outcome: Literal["COMMIT", "ABORT"]
    reason: ReasonText


class BlockResponse(Struct, frozen=True):
    """A block with the data to recompute its digest, batch root and outcome root. Also the `block` event."""

    height: int
    view: int
    epoch: int
    digest: Hex32
    parent_digest: Hex32
    time_ms: int
    header: Hex
    commitment: CommitmentInfo
    is_checkpoint: bool
    """Whether validators sign the commitment of this height."""
    certificate: CertificateInfo | None
    rollups: tuple[NamespaceInfo, ...]
    results: tuple[ItemResultInfo, ...]
    outcomes: tuple[OutcomeInfo, ...]
    plaintext_count: int
    """How many of the first `results` are the plaintexts of the block's encrypted bundles (H8)."""
    items: tuple[Hex, ...] | UnsetType | None = UNSET
    """Present only on request. None if the items are pruned."""


class BlocksResponse(Struct, frozen=True):
    """Consecutive blocks, the height to request next, and the node's latest certificate."""

    blocks: Annotated[tuple[BlockResponse, ...], Meta(max_length=MAX_BLOCKS_PER_QUERY)]
    next: U64
    certificate: CertificateInfo | None


class PrunedEvent(Struct, frozen=True):
    """The payload of the `pruned` event: the stream skips from `start` to `oldest_height`."""

    start: int = field(name="from")
    oldest_height: int


class StateResponse(Struct, frozen=True):
    """The value of a key, reflecting the items that were resolved by the end of `height` (A11)."""

    height: U64
    resolved_height: U64
    is_resolved: bool
    """Whether `resolved_height` equals `height`."""
    value: StateValueText | None
    """A decimal amount, hex bytes, or None if the key is absent."""


class EntriesResponse(Struct, frozen=True):
    """A page of key-value pairs. `next` is the `after` parameter for the next page, if there is one."""

    height: U64
    resolved_height: U64
    entries: tuple[tuple[str, StateValueText | None], ...]
    next: str | None


class RollupStateResponse(Struct, frozen=True):
    """An executor's signed state root at one height, and a part of that state (A49)."""

    height: U64
    root: Hex32
    executor: Hex32
    signature: Hex
    size: U64
    """The length of the encoded state in bytes."""
    data: Hex


class ClientBlocksResponse(Struct, frozen=True):
    """Encoded blocks of an execution client, in descending order (A37)."""

    blocks: tuple[Hex, ...]


class AccountResponse(Struct, frozen=True):
    """A payer's fee balance, and the next sequence number of each of its 16 channels."""

    address: Hex32
    height: U64
    fee_balance: Amount
    sequences: Annotated[tuple[U64, ...], Meta(min_length=16)]
    pending_sequences: Annotated[tuple[U64, ...], Meta(min_length=16)]
    """The numbers for new transactions. They follow the consecutive ones in this node's mempool."""


class ProofResponse(Struct, frozen=True):
    """A proof file. Outcome and verdict proofs omit the heights, and only proofs of a value have `key` and `value`."""

    proof: Hex
    height: int | UnsetType = UNSET
    certified_height: int | UnsetType = UNSET
    key: str | UnsetType = UNSET
    value: StateValueText | UnsetType | None = UNSET


class RollupStatus(Struct, frozen=True):
    """The status of one rollup on a node."""

    name: str
    kind: RollupKind
    is_executed: bool
    resolved_height: int | None
    """All of the rollup's items up to this height are resolved (A11). None if this node does not execute it."""
    certified_resolved_height: int | None
    """The resolved height that the executors last certified. None for an embedded rollup."""
    is_suspended: bool
    """Whether its bundles abort immediately because its executors missed a deadline (A13)."""
    is_frozen: bool
    """Whether this executor stopped executing it after failing to apply a committed bundle (A12)."""
    evm_chain_id: int | None = None
    """The EIP-155 chain id, if the rollup executes Ethereum transactions."""
    security: Security = Security.ATTESTED
    final_height: int | None = None
    """On a secured rollup, all steps up to this height are final and their exports are released (W7)."""


class StateUsage(Struct, frozen=True):
    """The size of a namespace's state and the size at which it stops growing, in bytes (A28)."""

    size: int
    quota: int


class GossipCounts(Struct, frozen=True):
    """Items that a node has published, received, and included in its own lane through gossip since it started."""

    published: int
    received: int
    included: int


class StatusResponse(Struct, frozen=True):
    """The status of a node at one instant."""

    name: str
    chain_id: Hex32
    network: str
    role: Annotated[str, documented_as(Literal["validator", "observer", "executor", "full"])]
    """`validator`, `observer` (has a validator key but does not sign), `executor` or `full`."""
    problems: dict[str, str]
    """The reasons why `/health` fails, as descriptions by code. Empty on a healthy node."""
    clock_skew_ms: str | None
    """The local clock minus block time as a signed decimal, or None while that is unknown."""
    observer_reason: str | None
    alarm: str | None
    """The safety violation that made the node stop signing."""
    halt_reason: str | None
    """The reason why leaders are proposing only empty blocks."""
    epoch: U64
    view: U64
    height: U64
    """The highest height that is finalized, executed and on disk."""
    commitment: Hex32 | None
    """The commitment digest that this node computed for `height`. None at height 0."""
    oldest_height: U64
    """The lowest stored height, or `height` + 1 if no block is stored."""
    archive_first_height: int | None
    """On an archive node, the height from which it has every state."""
    certified_height: U64
    peers: int
    connected: tuple[str, ...]
    """The names of the connected validators, which `peers` counts."""
    following: str | None
    """The validator that currently supplies a full node's blocks."""
    sync_state: str | None
    """Why the node has no peers, the progress of state sync, or why it last rejected a snapshot."""
    faulty_snapshot_peers: dict[str, str]
    """Maps each validator that has served an invalid snapshot to the reason."""
    executes: str | None
    """The external rollup that an executor attests."""
    rollups: tuple[RollupStatus, ...]
    state: dict[str, StateUsage]
    """The usage of `system` and of each embedded rollup."""
    durability: Annotated[str, documented_as(Literal["fsync", "os"])]
    """`fsync`, or `os` if flushing is left to the operating system."""
    gossip: GossipCounts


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
    """The part of its stake that gives it power in the next epoch (K1)."""
    power: int
    next_power: int
    """The power in the next epoch. A change of stake shows here only after the current epoch has ended (E1)."""
    release_epoch: int | None
    """The unbonding stake is released no earlier than at the start of this epoch (K4)."""
    release_time_ms: int | None
    """Nor is it released before this block time, which is None until the stake's last epoch has ended."""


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


class RollupInfo(Struct, frozen=True):
    """A rollup that has started."""

    id: int
    name: str
    vm: str
    kind: RollupKind


class GenesisResponse(Struct, frozen=True):
    """The canonical bytes of the genesis, and their hash."""

    chain_id: Hex32
    genesis: Hex
    is_amended: bool = False
    """Whether rollups or executors' keys have changed since, so that a client needs `seq_getDirectory` too."""


class SeatInfo(Struct, frozen=True):
    """A place among a rollup's executors."""

    name: str
    account: Hex32
    """The account that can set its key."""
    public_key: Hex32 | None
    """Its key in the current epoch, if it has one."""
    next_public_key: Hex32 | None
    """Its key in the next epoch, unless that is replaced before."""


class ListedRollup(RollupInfo, frozen=True):
    """A rollup of the genesis or a registered one."""

    evm_chain_id: int | None
    first_height: U64 | None
    """The first block that can order its items. It is 0 for a rollup of the genesis, and null until it starts."""
    seats: tuple[SeatInfo, ...]


class DirectoryResponse(Struct, frozen=True):
    """The rollups and executors of the current epoch, and the changes that wait for a later one (A50)."""

    epoch: U64
    epoch_end_ms: U64
    """The first block from this time on closes the epoch."""
    directory: Hex
    """The encoded directory, whose hash is the system key `directory`. It is empty while that key is absent."""
    rollups: tuple[ListedRollup, ...]


class EvidenceInfo(EncodedObject, frozen=True, omit_defaults=True):
    """Proof that a validator misbehaved, or an executor certificate that the node disputes (rule A12).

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


class DevAccount(Struct, frozen=True):
    """A funded devnet account. Its Ed25519 private key, `seed`, is deliberately public."""

    name: str
    address: Hex32
    seed: Hex32
