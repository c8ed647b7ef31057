"""Claims on an asset, and proofs of their inclusion in a Merkle sum tree (specs/core/claims.md).

Each closing block assigns the whole supply of every asset to claims. The encodings have fixed widths and use untagged
SHA-256, because the settlement contract on the L1 verifies the same paths for ether.
"""

import enum
from collections import Counter
from hashlib import sha256
from typing import Annotated, NamedTuple, TypeAlias

from msgspec import Meta

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.l1 import L1Address
from sequencer.protocol.codec import U32_MAX, U64, U64_MAX, WireStruct
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.display import readable
from sequencer.protocol.items.assets import ETHER, sum_genesis_assets
from sequencer.protocol.primitives import Digest, ReadState, RollupId

CLAIM_BYTES = 69
MAX_SIBLINGS = 348
"""Four for each of the 86 digits of a position and for the bucket, so that every claim has a valid proof (S4)."""
INDEX_NAMESPACE = U32_MAX
"""The namespace in which the claim index is stored and synced (S11). A rollup with this id only makes saving slower."""
EXIT_PREFIX = "exit/"
"""The system key `exit/<hex account>` holds the L1 address that the account has registered with `set_exit` (S7)."""
NO_PAYEE = bytes(20)
"""The payee of a claim for which neither an exit address nor a recovery address exists."""

Asset: TypeAlias = Annotated[str, Meta(max_length=16)]


class ClaimKind(enum.IntEnum):
    """What a claim stands for. The contract pays withdrawals at any time, and the other kinds only after a freeze."""

    WITHDRAWAL = 1
    """Everything that has ever been withdrawn to one payee from one rollup. An L1 message has the amount zero."""
    BALANCE = 2
    """An account's balance."""
    IN_TRANSIT = 3
    """A cross-rollup message or a deposit that has not reached its recipient."""
    REMAINDER = 4
    """The part of a rollup's reserve that no other claim covers."""


@readable()
class SumNode(NamedTuple):
    """A node of a sum tree: its digest, and the total amount of the claims below it."""

    digest: Digest
    total: U64


@readable("kind", "amount", "payee")
class Claim(WireStruct, frozen=True):
    """A leaf of a sum tree."""

    kind: ClaimKind
    id: Digest
    """Identifies the owner of the amount. See `compute_claim_id`."""
    payee: L1Address
    """The L1 address that the contract pays."""
    amount: U64

    def to_bytes(self) -> bytes:
        """Return the 69 bytes `kind ‖ id ‖ payee ‖ amount`."""
        return self.kind.to_bytes(1) + self.id + self.payee + self.amount.to_bytes(16)

    @classmethod
    def from_bytes(cls, data: bytes) -> Claim:
        """Decode a claim from its 69 bytes."""
        return cls(ClaimKind(data[0]), data[1:33], data[33:53], int.from_bytes(data[53:]))

    @property
    def node(self) -> SumNode:
        """The claim as a leaf."""
        return SumNode(sha256(b"\0" + self.to_bytes()).digest(), self.amount)


class Sibling(NamedTuple):
    """The neighbouring node at one level of the path from a claim to the root."""

    digest: Digest
    total: U64
    is_left: bool


@readable(hidden=["path"])
class ClaimProof(WireStruct, frozen=True):
    """A claim and its path, which are the arguments of the contract's `withdraw` and `exit`."""

    claim: Claim
    path: Annotated[tuple[Sibling, ...], Meta(max_length=MAX_SIBLINGS)]

    def compute_root(self) -> SumNode | None:
        """Return the root that the path implies, or None if a sum exceeds a u64, which no asset's supply does."""
        node = self.claim.node
        for digest, total, is_left in self.path:
            if node.total + total > U64_MAX:
                return None
            sibling = SumNode(digest, total)
            node = join_nodes(sibling, node) if is_left else join_nodes(node, sibling)
        return node


class AssetClaims(WireStruct, frozen=True):
    """The root and the totals of the sum tree of one asset."""

    asset: Asset
    root: Digest
    total: U64
    subtotals: Annotated[tuple[U64, ...], Meta(min_length=len(ClaimKind), max_length=len(ClaimKind))]
    """The total of each `ClaimKind`."""
    count: U64
    """The number of claims."""


def choose_payee(read: ReadState, asset: str, account: str, recovery_address: bytes) -> bytes:
    """Return the payee of a hexadecimal account's balance or transfer. `read` must have the exit addresses (S2)."""
    exit_address = read(EXIT_PREFIX + account) if asset == ETHER else None
    return bytes(exit_address or recovery_address or NO_PAYEE)


def encode_asset_entry(asset: str, root: SumNode) -> bytes:
    """Return an element of the Merkle list under `claims_root` (S5)."""
    return root.digest + root.total.to_bytes(16) + asset.encode()


def list_asset_entries(assets: tuple[AssetClaims, ...]) -> list[bytes]:
    """Return the leaves under `claims_root`, one for each asset."""
    return [encode_asset_entry(asset.asset, SumNode(asset.root, asset.total)) for asset in assets]


def compute_claims_root(assets: tuple[AssetClaims, ...]) -> Digest:
    """Return a closing block's `claims_root`, which is not zero even if there are no assets."""
    return compute_root(list_asset_entries(assets))


def compute_supplies(genesis: Genesis, ether_deposited: int) -> Counter[str]:
    """Return the total that the claims on each asset must have. With an L1, ether is listed even at zero (S6)."""
    supplies = Counter(sum_genesis_assets(genesis))
    if genesis.l1 is not None:
        supplies[ETHER] += ether_deposited
    return supplies


def join_nodes(left: SumNode, right: SumNode) -> SumNode:
    """Return the parent of two nodes. Its digest covers both sums, so that neither can be understated."""
    data = b"\1" + left.digest + left.total.to_bytes(16) + right.digest + right.total.to_bytes(16)
    return SumNode(sha256(data).digest(), left.total + right.total)


def compute_claim_id(namespace: RollupId, key: str) -> Digest:
    """Return the id of the claim that a key of a rollup or of the system state gives rise to."""
    return hash_tagged(Tag.CLAIM, namespace.to_bytes(4), key.encode())
