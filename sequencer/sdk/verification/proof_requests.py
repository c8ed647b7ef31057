"""Check that a valid proof answers the request that was made."""

from sequencer.api import methods
from sequencer.api.transactions import read_rollup
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.assets import make_fee_balance_key, make_sequence_key
from sequencer.protocol.items.attestation import VerdictList
from sequencer.protocol.light import (
    VerifiedAbsence,
    VerifiedCertificate,
    VerifiedEffects,
    VerifiedFile,
    VerifiedInclusion,
    VerifiedList,
    VerifiedReceipt,
    VerifiedSolvency,
    VerifiedState,
)
from sequencer.protocol.light.receipts import get_transaction_hashes
from sequencer.protocol.primitives import SYSTEM_NAMESPACE


def check_matches_request(proven: VerifiedFile, request: methods.ProofParams, genesis: Genesis) -> None:
    """Raise `VerificationError` if a valid proof differs from the request in its kind, rollup, key, id or height."""
    if hasattr(request, "rollup"):
        rollup = read_rollup(request.rollup, genesis, allow_system=True)
    else:
        rollup = SYSTEM_NAMESPACE
    match request, proven:
        case methods.StateProofParams(key=key), VerifiedState() as state:
            matches = {"rollup": state.namespace == rollup, "key": state.key == key}
        case methods.SequenceProofParams(address, nonce_key), VerifiedState() as state:
            matches = {"rollup": state.namespace == rollup, "key": state.key == make_sequence_key(address, nonce_key)}
        case methods.FeeBalanceProofParams(address), VerifiedState() as state:
            matches = {"rollup": state.namespace == rollup, "key": state.key == make_fee_balance_key(address)}
        case methods.OutcomeProofParams(item_id), VerifiedReceipt() as receipt:
            matches = {"id": item_id in (receipt.bundle_id, *get_transaction_hashes(receipt, genesis))}
        case methods.EffectsProofParams(digest), VerifiedEffects(effects=effects):
            matches = {"id": any(effect.transaction_hash == digest for effect in effects)}
        case methods.InclusionProofParams(item_id), VerifiedInclusion() as inclusion:
            matches = {"id": item_id in (inclusion.item_id, *get_transaction_hashes(inclusion, genesis))}
        case methods.ListProofParams(), VerifiedList(namespace=namespace):
            matches = {"rollup": namespace == rollup}
        case methods.ListProofParams(), VerifiedAbsence(namespaces=namespaces):
            matches = {"rollup": rollup in namespaces}
        case methods.VerdictProofParams(id=item_id), VerifiedCertificate(VerdictList(verdicts=[verdict])):
            matches = {"rollup": verdict.rollup == rollup, "id": verdict.bundle_id == item_id}
        case methods.SolvencyProofParams(address, asset, epoch), VerifiedSolvency() as solvency:
            matches = {"address": solvency.account == address, "asset": solvency.asset == asset}
            matches["epoch"] = epoch in (None, solvency.epoch)
        case _:
            matches = {"kind": False}
    if (height := getattr(request, "height", None)) is not None:
        matches["height"] = getattr(proven, "height", None) == height
    for field, is_match in matches.items():
        if not is_match:
            raise VerificationError(f"the proof is not for the requested {field}", check=f"request.{field}")
