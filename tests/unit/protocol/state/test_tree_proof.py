"""Membership and absence proofs verify, and forged or non-canonical ones do not."""

from dataclasses import replace

import pytest

from sequencer.protocol.codec import decode, encode
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.protocol.state.tree_proof import TreeLevel, TreeProof, prove

TREE = build_tree((f"kv/{number}", number + 1) for number in range(500))


@pytest.mark.parametrize("size", [0, 1, 8, 9, 100, 500])
def test_proofs_of_present_and_absent_keys_lead_to_the_root(size: int) -> None:
    tree = build_tree((f"kv/{number}", number + 1) for number in range(size))
    for key in ("kv/0", "kv/7", "kv/absent"):
        proof = prove(tree, key)
        number = int(key[3:]) if key != "kv/absent" else size
        assert proof.compute_root(key) == tree.root
        assert proof.get_value(key) == (number + 1 if number < size else None)


def test_proof_encoding_round_trips() -> None:
    proof = prove(TREE, "kv/3")
    assert decode(encode(proof), TreeProof, "proof") == proof


def test_proof_for_another_key_is_rejected() -> None:
    with pytest.raises(VerificationError) as caught:
        prove(TREE, "kv/elsewhere").compute_root("kv/3")
    assert caught.value.check == "state.sibling"


def test_sibling_on_the_path_of_the_key_is_rejected() -> None:
    proof = prove(TREE, "kv/3")
    full = TreeLevel(2**16 - 1, (bytes(32),) * 16)
    with pytest.raises(VerificationError) as caught:
        replace(proof, levels=(full, *proof.levels[1:])).compute_root("kv/3")
    assert caught.value.check == "state.sibling"


def test_proof_for_the_empty_state_is_empty() -> None:
    assert prove(StateTree(), "kv/1") == TreeProof((), ())
