"""The handlers for the claims, sum trees and solvency proofs of specs/core/claims.md."""

from sequencer.api.encoding import to_hex
from sequencer.execution.engine.claims import assign_claims
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.light import verify_solvency
from sequencer.protocol.results.claims import Claim, compute_claims_root
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.protocol.state.sum_tree import SumTree, compute_position
from sequencer.testing.conformance.vectors import Json, from_hex
from sequencer.vm.extensions.ethereum.execution import run_to_end


def _assign(given: Json) -> Json:
    genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    states = {rollup.id: StateTree() for rollup in genesis.rollups}
    for namespace, state in given["states"].items():
        entries = ((key, from_hex(text) if text.startswith("0x") else int(text)) for key, text in state.items())
        states[int(namespace)] = build_tree(entries)
    deliveries = [decode(from_hex(message), Transfer, "deliveries") for message in given["deliveries"]]
    assets, index, insolvency = run_to_end(assign_claims(genesis, (), states, deliveries, ()))
    trees = {asset.asset: SumTree(Journal(index.state), asset.asset) for asset in assets}
    claims = {asset: [to_hex(encode(leaf.claim)) for leaf in tree.iterate()] for asset, tree in trees.items()}
    roots = {"claims_root": to_hex(compute_claims_root(assets)), "index_root": to_hex(index.state.root)}
    return {"solvent": insolvency is None, "claims": claims, **roots}


def _build_tree(given: Json) -> Json:
    claims = [decode(from_hex(claim), Claim, "claims").to_bytes() for claim in given["claims"]]
    tree = SumTree(Journal(StateTree()), "eth")
    run_to_end(tree.update([(compute_position(claim), claim) for claim in claims]))
    proofs = [to_hex(encode(tree.find(claim))) for claim in claims]
    return {"root": to_hex(tree.root.digest), "total": str(tree.root.total), "proofs": proofs}


def _verify(given: Json) -> Json:
    try:
        proven = verify_solvency(
            from_hex(given["file"]), Genesis.from_bytes(from_hex(given["genesis"])), verify_ed25519
        )
    except VerificationError:
        return {"valid": False}
    balances = [{"rollup": rollup, "amount": str(claim.amount)} for rollup, claim in proven.balances]
    return {"valid": True, "asset": proven.asset, "account": to_hex(proven.account), "balances": balances}


HANDLERS = {"claims": _assign, "sum_tree": _build_tree, "solvency_proof": _verify}
