"""Verification of solvency proofs (S8).

A proof shows that the listed balances are counted. An omitted balance is noticed only by its owner or by a full node.
"""

from dataclasses import dataclass

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.committee import CommitteeSource
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.display import readable
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.extensions.inbox import ETHER_DEPOSITED_KEY
from sequencer.protocol.light.chain import VerifiedBlock, decode_file, describe_block, root_mismatch, verify_chain
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Epoch, RollupId
from sequencer.protocol.results.claims import Claim, ClaimKind, compute_supplies, encode_asset_entry
from sequencer.protocol.state.solvency_proof import SolvencyProof, compute_balance_id


@readable("asset", "total", "balances", hidden=["certificate"])
@dataclass(frozen=True, slots=True)
class VerifiedSolvency(VerifiedBlock):
    """An account's balances at the end of an epoch, when the claims on the asset added up to its supply."""

    epoch: Epoch
    asset: str
    account: bytes
    balances: tuple[tuple[RollupId, Claim], ...]
    total: int
    """The sum of all claims, which equals the genesis supply plus the consumed deposits."""


def verify_solvency(
    data: bytes, genesis: Genesis, verifier: Verifier, committees: CommitteeSource | None = None
) -> VerifiedSolvency:
    """Verify a solvency proof file, or raise `VerificationError`."""
    file = decode_file(SolvencyProof.from_bytes, data)
    commitment = verify_chain(file.chain, genesis, verifier, committees)
    root = file.balances[0].proof.compute_root()
    for rollup, proof in file.balances:
        claim = proof.claim
        if claim.kind is not ClaimKind.BALANCE or claim.id != compute_balance_id(rollup, file.asset, file.account):
            raise VerificationError(f"claim: is not the account's balance on rollup {rollup}", check="claim.owner")
        if proof.compute_root() != root:
            raise root_mismatch("claim", "claims", commitment)
    if root is None or file.asset_path.compute_root(encode_asset_entry(file.asset, root)) != commitment.claims_root:
        raise root_mismatch("claim", "claims", commitment)
    deposits = file.deposits
    is_deposited_key = (deposits.namespace, deposits.key) == (SYSTEM_NAMESPACE, ETHER_DEPOSITED_KEY)
    if (
        not is_deposited_key
        or isinstance(deposits.value, bytes)
        or deposits.compute_exec_root() != commitment.exec_root
    ):
        raise root_mismatch("deposits", "exec", commitment)
    supply = compute_supplies(genesis, deposits.value or 0)[file.asset]
    if root.total != supply:
        message = f"total: the claims on {file.asset} total {root.total}, but its supply is {supply}"
        raise VerificationError(message, check="claim.total")
    balances = tuple((rollup, proof.claim) for rollup, proof in file.balances)
    return VerifiedSolvency(*describe_block(file.chain), commitment.epoch, file.asset, file.account, balances, supply)
