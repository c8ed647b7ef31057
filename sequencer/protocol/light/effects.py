"""Verification of what an Ethereum transaction did on its own chain and on every chain that it called (A46).

The file has all EVM blocks of one height, so it also proves that the transaction changed no further chain.
"""

from dataclasses import dataclass
from typing import Any, NamedTuple

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.committee import CommitteeSource
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.display import readable
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.block import Header, Log
from sequencer.protocol.ethereum.cross_chain import SystemTransaction
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.trie import compute_list_root
from sequencer.protocol.light.chain import VerifiedBlock, decode_file, describe_block, root_mismatch, verify_chain
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.proofs import CommittedEvmBlock, EffectsProof


class Effect(NamedTuple):
    """The receipt of a transaction on one chain."""

    rollup: RollupId
    block_number: int
    transaction_hash: Digest
    is_success: bool
    logs: tuple[Log, ...]


@readable("effects", hidden=["certificate"])
@dataclass(frozen=True, slots=True)
class VerifiedEffects(VerifiedBlock):
    """The receipts of one Ethereum transaction on all chains."""

    effects: tuple[Effect, ...]
    """The transaction's own receipt, followed by those of its system transactions."""


def verify_effects(
    data: bytes, genesis: Genesis, verifier: Verifier, committees: CommitteeSource | None = None
) -> VerifiedEffects:
    """Verify an effects file, or raise `VerificationError`."""
    proof = decode_file(EffectsProof.from_bytes, data)
    commitment = verify_chain(proof.chain, genesis, verifier, committees)
    if compute_root([entry.to_bytes() for entry in proof.entries]) != commitment.exec_root:
        raise root_mismatch("entries", "exec", commitment)
    blocks = _authenticate_blocks(proof, genesis)
    for rollup, block in blocks:
        raw = next(
            (transaction for transaction in block.transactions if keccak(transaction) == proof.transaction_hash), None
        )
        if raw is not None and SystemTransaction.parse(raw) is None:
            effects = [_read_effect(rollup, block, raw)]
            for other, other_block in blocks:
                system = SystemTransaction(other.chain_id, rollup.chain_id, proof.transaction_hash).raw
                if system in other_block.transactions:
                    effects.append(_read_effect(other, other_block, system))
            return VerifiedEffects(*describe_block(proof.chain), tuple(effects))
    raise VerificationError("transaction_hash: no block has such an ordinary transaction", check="effects.transaction")


def _authenticate_blocks(proof: EffectsProof, genesis: Genesis) -> list[tuple[Rollup, CommittedEvmBlock]]:
    rollups = {rollup.id: rollup for rollup in genesis.rollups if rollup.is_embedded_evm}
    sealed = [entry for entry in proof.entries if entry.namespace in rollups and entry.receipt_root != compute_root(())]
    if [entry.receipt_root for entry in sealed] != [keccak(block.header) for block in proof.blocks]:
        raise VerificationError("blocks: are not those that the height sealed", check="effects.blocks")
    for block in proof.blocks:
        header = Header.from_bytes(block.header)
        lists = (block.transactions, block.receipts)
        # A trie omits an empty value, which could otherwise be appended.
        if not all(map(all, lists)) or [*map(compute_list_root, lists)] != [
            header.transactions_root,
            header.receipts_root,
        ]:
            raise VerificationError("blocks: the contents do not match the header", check="effects.contents")
    return [(rollups[entry.namespace], block) for entry, block in zip(sealed, proof.blocks, strict=True)]


def _read_effect(rollup: Rollup, block: CommittedEvmBlock, raw: bytes) -> Effect:
    receipt = block.receipts[block.transactions.index(raw)]
    fields: Any = rlp.decode(receipt[1:] if receipt[0] < 0x80 else receipt)
    logs = tuple(Log(address, tuple(topics), data) for address, topics, data in fields[3])
    return Effect(rollup.id, Header.from_bytes(block.header).number, keccak(raw), bool(fields[0]), logs)
