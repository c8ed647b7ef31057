"""Roots and proofs of the state tree under random writes."""

from dataclasses import replace
from random import Random

from hypothesis import given, settings
from hypothesis import strategies as st

from sequencer.protocol.errors import VerificationError
from sequencer.protocol.primitives import Digest, StateValue
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.protocol.state.tree_proof import TreeProof, prove

KEYS = st.integers(0, 200).map(lambda number: f"kv/{number}")
VALUES = st.none() | st.integers(1, 2**64 - 1) | st.binary(min_size=1, max_size=5)
WRITES = st.lists(st.dictionaries(KEYS, VALUES, max_size=60), max_size=6)


def apply_all(batches: list[dict[str, StateValue | None]]) -> tuple[StateTree, dict[str, StateValue]]:
    tree = StateTree()
    state = dict[str, StateValue | None]()
    for batch in batches:
        tree = tree.update(batch)
        state.update(batch)
    return tree, {key: value for key, value in state.items() if value is not None}


@settings(max_examples=150)
@given(WRITES, st.randoms(use_true_random=False))
def test_root_is_independent_of_write_order_and_batching(
    batches: list[dict[str, StateValue | None]], random: Random
) -> None:
    tree, state = apply_all(batches)
    entries = list(state.items())
    random.shuffle(entries)
    one_by_one = StateTree()
    for key, value in entries:
        one_by_one = one_by_one.update({key: value})
    assert tree.root == build_tree(entries).root == one_by_one.root


@settings(max_examples=60)
@given(WRITES)
def test_every_key_has_a_membership_or_absence_proof(batches: list[dict[str, StateValue | None]]) -> None:
    tree, state = apply_all(batches)
    for key in (f"kv/{number}" for number in range(0, 220, 7)):
        proof = prove(tree, key)
        assert proof.get_value(key) == state.get(key)
        assert proof.compute_root(key) == tree.root


@settings(max_examples=60)
@given(WRITES, st.integers(0, 219), st.integers(1, 2**64 - 1))
def test_proof_with_a_forged_value_does_not_verify(
    batches: list[dict[str, StateValue | None]], number: int, forged_value: int
) -> None:
    tree, state = apply_all(batches)
    key = f"kv/{number}"
    if state.get(key) == forged_value:
        return
    proof = prove(tree, key)
    entries = dict(proof.entries) | {key: forged_value}
    forged = replace(proof, entries=tuple(sorted(entries.items())))
    assert try_root(forged, key) != tree.root


def try_root(proof: TreeProof, key: str) -> Digest | None:
    """Return the root, or None if the proof is rejected."""
    try:
        return proof.compute_root(key)
    except VerificationError:
        return None
