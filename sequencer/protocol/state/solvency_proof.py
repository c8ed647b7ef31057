"""Proofs built from an epoch's stored claims: solvency proof files (S8), and paths for the L1 contract (B6)."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, NamedTuple

from msgspec import Meta

from sequencer.protocol.chain.commitment import CertifiedChain
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.merkle import compute_path
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.state import make_account_key
from sequencer.protocol.items.assets import BALANCE_PREFIX, ETHER
from sequencer.protocol.items.leaves import MerklePath
from sequencer.protocol.primitives import Digest, Epoch, Height, RollupId
from sequencer.protocol.results.claims import (
    Asset,
    AssetClaims,
    ClaimKind,
    ClaimProof,
    choose_payee,
    compute_claim_id,
    list_asset_entries,
)
from sequencer.protocol.results.proofs import ProofFile
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_proof import KeyProof
from sequencer.protocol.state.state_tree import StateTree
from sequencer.protocol.state.sum_tree import SumTree

SOLVENCY_PROOF_FORMAT = "ssq-solvency-1"


@dataclass(frozen=True, slots=True)
class EpochClaims:
    """All that a node needs to prove the claims of an epoch, apart from the certificate of its closing block."""

    epoch: Epoch
    height: Height
    assets: tuple[AssetClaims, ...]
    """Sorted by asset."""
    deposits_proof: bytes
    """An encoded `KeyProof` of the system key `ether_deposited` at `height`."""
    index_bytes: int
    index: StateTree
    """The claim index, which holds the sum trees (S11)."""

    def get_asset(self, asset: str) -> AssetClaims | None:
        """Return the totals of an asset, or None if the network has no such asset."""
        return next((proof for proof in self.assets if proof.asset == asset), None)


class BalanceProof(NamedTuple):
    """An account's claim on one rollup."""

    rollup: RollupId
    proof: ClaimProof


class SolvencyProof(ProofFile, frozen=True, tag=SOLVENCY_PROOF_FORMAT):
    """Proves that an account's balances are counted in a total that equals the asset's supply."""

    chain: CertifiedChain
    """Starts at a closing block."""
    asset: Asset
    account: Annotated[bytes, Meta(min_length=20, max_length=32)]
    """An address of 32 bytes, or one of 20 bytes for ether on EVM rollups."""
    balances: Annotated[tuple[BalanceProof, ...], Meta(min_length=1, max_length=256)]
    asset_path: MerklePath
    """From the asset's root and total to `claims_root`."""
    deposits: KeyProof
    """Proves the system key `ether_deposited`."""

    def validate(self) -> None:
        if len(self.account) != 32 and (len(self.account), self.asset) != (20, ETHER):
            raise DecodeError("account", f"must have 32 bytes, or 20 if the asset is {ETHER}")
        if any(first.rollup >= second.rollup for first, second in pairwise(self.balances)):
            raise DecodeError("balances", "must be strictly ascending by rollup")


def compute_balance_id(rollup: RollupId, asset: str, account: bytes) -> Digest:
    """Return the id of an account's balance claim (S2)."""
    if len(account) == 20:
        key = make_account_key(account)
    else:
        key = f"{BALANCE_PREFIX}{asset}/{account.hex()}"
    return compute_claim_id(rollup, key)


def build_solvency_proof(
    genesis: Genesis, claims: EpochClaims, chain: CertifiedChain, asset: str, account: bytes
) -> SolvencyProof | None:
    """Return the proof, or None if the account has no balance claim on the asset."""
    if (assigned := claims.get_asset(asset)) is None:
        return None
    tree = SumTree(index := Journal(claims.index), asset)
    balances = []
    for rollup in (rollup for rollup in genesis.rollups if rollup.has_account_claims):
        if len(account) == 20:
            payee = account
        else:
            payee = choose_payee(index.get, asset, account.hex(), rollup.recovery_address)
        if proof := tree.find(ClaimKind.BALANCE.to_bytes(1) + compute_balance_id(rollup.id, asset, account) + payee):
            balances.append(BalanceProof(rollup.id, proof))
    if not balances:
        return None
    entries = list_asset_entries(claims.assets)
    position = claims.assets.index(assigned)
    path = MerklePath(position, len(entries), compute_path(entries, position))
    return SolvencyProof(chain, asset, account, tuple(balances), path, KeyProof.from_bytes(claims.deposits_proof))


def iterate_payable(claims: EpochClaims, payee: bytes, start: bytes = b"") -> Iterator[ClaimProof]:
    """Yield a payee's claims on ether in the order of `kind ‖ id`, from `start` on. Withdrawals come first."""
    return SumTree(Journal(claims.index), ETHER).iterate(payee, start)
