"""The parameters and results of the methods that serve claims (specs/core/claims.md)."""

from typing import TYPE_CHECKING, Literal, TypeAlias, get_args

from msgspec import Struct, field

from sequencer.api.encoding import U64, Amount, Hex32, StrictStruct, make_scalar, read_hex
from sequencer.protocol.results.claims import Claim, ClaimKind, ClaimProof, Sibling

MAX_CLAIMS_PER_QUERY = 32

if TYPE_CHECKING:
    Hex20 = bytes
    ClaimCursor = bytes
    AccountHex = bytes
else:
    Hex20 = make_scalar("Hex20", read_hex, min_bytes=20, max_bytes=20)
    ClaimCursor = make_scalar("ClaimCursor", read_hex, min_bytes=33, max_bytes=33)
    AccountHex = make_scalar("AccountHex", read_hex, min_bytes=20, max_bytes=32)

KindName: TypeAlias = Literal["withdrawal", "balance", "in_transit", "remainder"]


class SolvencyParams(StrictStruct, frozen=True):
    """Selects an epoch, by default the latest that has ended."""

    epoch: U64 | None = None


class ClaimsParams(StrictStruct, frozen=True):
    """Selects a page of the claims on ether that an L1 address can be paid."""

    payee: Hex20
    epoch: U64 | None = None
    """The contract accepts only proofs of the epoch of its latest checkpoint. The default is the latest that ended."""
    start: ClaimCursor | None = field(name="from", default=None)


class SiblingInfo(Struct, frozen=True):
    """One step of the path from a claim to the root of a sum tree."""

    digest: Hex32
    total: Amount
    is_left: bool


class ClaimInfo(Struct, frozen=True):
    """A claim in gwei and its path, which are the arguments of the contract's `withdraw` and `exit`."""

    kind: KindName
    id: Hex32
    payee: Hex20
    amount: Amount
    path: tuple[SiblingInfo, ...]

    @classmethod
    def from_proof(cls, proof: ClaimProof) -> ClaimInfo:
        claim = proof.claim
        path = tuple(SiblingInfo(digest, Amount(total), is_left) for digest, total, is_left in proof.path)
        return cls(get_args(KindName)[claim.kind - 1], claim.id, claim.payee, Amount(claim.amount), path)

    def to_proof(self) -> ClaimProof:
        claim = Claim(ClaimKind[self.kind.upper()], self.id, self.payee, int(self.amount))
        return ClaimProof(
            claim, tuple(Sibling(sibling.digest, int(sibling.total), sibling.is_left) for sibling in self.path)
        )


class ClaimsResponse(Struct, frozen=True):
    """A page of claims. Withdrawals come first."""

    epoch: int
    height: int
    claims: tuple[ClaimInfo, ...]
    next: ClaimCursor | None
    """The `from` of the next page, or null if this page is the last."""


class AssetTotals(Struct, frozen=True):
    """The claims on one asset, added up by kind."""

    asset: str
    root: Hex32
    claims: int
    """The number of leaves."""
    supply: Amount
    """The genesis supply plus the consumed deposits."""
    total: Amount
    withdrawn: Amount
    balances: Amount
    in_transit: Amount
    remainder: Amount


class SolvencyResponse(Struct, frozen=True):
    """The totals of all assets at the end of an epoch."""

    epoch: int
    height: int
    assets: tuple[AssetTotals, ...]
