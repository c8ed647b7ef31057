"""Handlers that serve the stored claims of an epoch (S8, S9). They need neither blocks nor a running committee."""

from itertools import islice

from sequencer.api import methods
from sequencer.api.claims import (
    MAX_CLAIMS_PER_QUERY,
    AssetTotals,
    ClaimInfo,
    ClaimsParams,
    ClaimsResponse,
    SolvencyParams,
    SolvencyResponse,
)
from sequencer.api.encoding import Amount
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.methods import SolvencyProofParams
from sequencer.api.results.state import ProofResponse
from sequencer.node.rpc.dispatch import CallContext, handles
from sequencer.protocol.chain.commitment import CertifiedChain
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.primitives import Epoch
from sequencer.protocol.results.claims import compute_supplies
from sequencer.protocol.state.solvency_proof import EpochClaims, build_solvency_proof, iterate_payable
from sequencer.protocol.state.state_proof import KeyProof

UNITS_PER_PATH = 4
"""The rate-limit units of one path, which takes about 0.5 ms."""


@handles(methods.GET_CLAIMS)
async def get_claims(call: CallContext, params: ClaimsParams) -> ClaimsResponse:
    """Return a page of a payee's claims on ether."""
    claims, _ = await _load(call, params.epoch)
    found = list(islice(iterate_payable(claims, params.payee, params.start or b""), MAX_CLAIMS_PER_QUERY + 1))
    call.charge(UNITS_PER_PATH * len(found))
    page = tuple(ClaimInfo.from_proof(proof) for proof in found[:MAX_CLAIMS_PER_QUERY])
    if len(found) > len(page):
        cursor = found[-1].claim.kind.to_bytes(1) + found[-1].claim.id
    else:
        cursor = None
    return ClaimsResponse(claims.epoch, claims.height, page, cursor)


@handles(methods.GET_SOLVENCY)
async def get_solvency(call: CallContext, params: SolvencyParams) -> SolvencyResponse:
    """Return the totals of every asset."""
    claims, _ = await _load(call, params.epoch)
    supplies = compute_supplies(
        call.backend.amended_genesis, int(KeyProof.from_bytes(claims.deposits_proof).value or 0)
    )
    assets = tuple(
        AssetTotals(
            asset.asset, asset.root, asset.count, *map(Amount, (supplies[asset.asset], asset.total, *asset.subtotals))
        )
        for asset in claims.assets
    )
    return SolvencyResponse(claims.epoch, claims.height, assets)


async def prove_solvency(call: CallContext, params: SolvencyProofParams) -> ProofResponse:
    """Return the solvency proof file of an account and an asset."""
    claims, change = await _load(call, params.epoch)
    if change is None:
        raise RpcError(
            ErrorCode.NOT_FOUND, f"the end of epoch {claims.epoch} is not certified yet", {"reason": "future"}
        )
    chain = CertifiedChain((change.commitment,), change.certificate)
    proof = build_solvency_proof(call.backend.amended_genesis, claims, chain, params.asset, params.address)
    if proof is None:
        raise RpcError(ErrorCode.NOT_FOUND, _explain_missing_proof(claims, params.asset), {"reason": "unknown"})
    call.charge(UNITS_PER_PATH * len(proof.balances))
    return ProofResponse(proof.to_bytes(), claims.height, claims.height)


def _explain_missing_proof(claims: EpochClaims, asset: str) -> str:
    """Say why an account has no solvency proof. It may still have a balance that no claim of its own covers (S3)."""
    if claims.get_asset(asset) is None:
        return (
            f"the claims of epoch {claims.epoch} do not cover {asset}; only built-in assets and ether from the L1 have "
            "a solvency proof, and seq_getSolvency lists them"
        )
    return (
        f"the claims of epoch {claims.epoch} list no {asset} for this account; they show the end of that epoch, and "
        "count what pools, contracts, plug-ins and external rollups hold only as totals"
    )


async def _load(call: CallContext, epoch: Epoch | None) -> tuple[EpochClaims, EpochChange | None]:
    """Return the claims of `epoch`, by default the latest certified one, and the proof that it has ended."""
    stored = await call.backend.list_claim_epochs()
    # The newest epoch may not be certified yet, so the default falls back to the one before it.
    candidates = reversed(stored[-2:]) if epoch is None else (epoch,)
    for candidate in candidates:
        claims, change = await call.backend.get_claims(candidate)
        if claims is not None and (change is not None or epoch is not None):
            return claims, change
    if not stored or epoch is None or epoch > stored[-1]:
        subject = "any epoch" if epoch is None else f"epoch {epoch}"
        raise RpcError(
            ErrorCode.NOT_FOUND, f"this node has not executed the end of {subject} yet", {"reason": "future"}
        )
    message = f"this node does not have the claims of epoch {epoch}; use a later epoch or another node"
    raise RpcError(ErrorCode.NOT_FOUND, message, {"reason": "pruned"})
