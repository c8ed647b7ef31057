"""A partial tree agrees with the full one, and refuses every witness that is incomplete or malformed (W9)."""

from hashlib import sha256
from itertools import count, islice
from random import Random

import pytest

from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST, Tag
from sequencer.protocol.items.extensions.steps import MAX_WITNESS_BYTES
from sequencer.protocol.state.state_tree import MAX_DEPTH, StateTree, build_tree, compute_key_path
from sequencer.protocol.state.witness import (
    MAX_ENCODED_WITNESS_BYTES,
    MAX_WITNESS_NODES,
    InvalidWitnessError,
    PartialTree,
    WitnessLimitError,
    measure_witness,
)

BRANCH = bytes(Tag.STATE_NODE)
BUCKET = bytes(Tag.STATE_BUCKET)


def repeat_subtree(depth: int) -> tuple[bytes, list[bytes]]:
    """Return the root and the nodes of a tree without entries, in which all children of a branch are the same."""
    digest = ZERO_DIGEST
    nodes = []
    for _ in range(depth):
        nodes.append(BRANCH + 16 * digest)
        digest = sha256(nodes[-1]).digest()
    return digest, nodes


def test_W9c_random_updates_give_the_root_of_the_full_tree() -> None:
    random = Random(0)
    tree = StateTree()
    collapses = 0
    # With this many keys, the root or its children are often about to split or to collapse.
    for key_count in (18, 260):
        for _ in range(5_000):
            keys = [f"key/{random.randrange(key_count)}" for _ in range(random.randint(1, 4))]
            writes = {key: random.choice((None, None, 7, b"value")) for key in keys}
            recorder = PartialTree.from_tree(tree)
            after = tree.update(writes)
            assert recorder.update(writes).root == after.root
            replayed = PartialTree.from_witness(tree.root, recorder.nodes.witness).update(writes)
            assert (replayed.root, replayed.nodes.size) == (after.root, recorder.nodes.size)
            assert {key: replayed.get(key) for key in writes} == writes
            collapses += any(len(after.get_path(key)[0]) < len(tree.get_path(key)[0]) for key in keys)
            tree = after
    assert collapses > 100


def test_W9c_deletion_that_collapses_a_branch_needs_every_sibling() -> None:
    tree = build_tree((f"key/{number}", 1) for number in range(9))
    recorder = PartialTree.from_tree(tree)
    recorder.update({"key/0": None})
    witness = recorder.nodes.witness
    assert len(witness) == 1 + len({compute_key_path(key)[0] for key, _ in tree.get_entries()})
    for index in range(len(witness)):
        with pytest.raises(InvalidWitnessError):
            PartialTree.from_witness(tree.root, witness[:index] + witness[index + 1 :]).update({"key/0": None})


def test_W9c_first_failure_is_repeated_even_for_a_node_that_is_loaded() -> None:
    tree = build_tree((f"key/{number}", 1) for number in range(200))
    recorder = PartialTree.from_tree(tree)
    recorder.get("key/0")
    partial = PartialTree.from_witness(tree.root, recorder.nodes.witness)
    assert partial.get("key/0") == 1
    for key in ("key/1", "key/0"):
        with pytest.raises(InvalidWitnessError) as raised:
            partial.get(key)
        assert raised.value is partial.nodes.failure


@pytest.mark.parametrize(
    "preimage",
    [
        b"",
        BRANCH + bytes(511),
        BUCKET + encode([]),
        BUCKET + encode([("b", 1), ("a", 1)]),
        BUCKET + encode([("a", 1), ("a", 2)]),
        BUCKET + encode([("a", 0)]),
        BUCKET + encode([("a", b"")]),
        BUCKET + encode([("a", bytes(1_025))]),
        BUCKET + encode([("a", "text")]),
        BUCKET + encode([("a b", 1)]),
        BUCKET + encode([(f"key/{number}", 1) for number in range(9)]),
        BUCKET + encode([("a", 1)]) + b"\0",
        BUCKET + b"\x91\x92\xa1a\xcc\x01",
        BUCKET + b"\x91" * 100_000,
    ],
    ids=lambda preimage: preimage[8:24].hex(),
)
def test_W9b_malformed_node_is_refused(preimage: bytes) -> None:
    with pytest.raises(InvalidWitnessError):
        PartialTree.from_witness(sha256(preimage).digest(), [preimage]).get("a")


def test_W9b_bucket_is_refused_at_another_position_than_that_of_its_keys() -> None:
    bucket = BUCKET + encode([("a", 1)])
    branch = BRANCH + 16 * sha256(bucket).digest()
    tree = PartialTree.from_witness(sha256(branch).digest(), [branch, bucket])
    assert tree.get("a") == 1
    with pytest.raises(InvalidWitnessError):
        tree.get(next(key for key in map(str, count()) if compute_key_path(key)[0] != compute_key_path("a")[0]))


def test_W9b_branch_below_the_greatest_depth_is_refused() -> None:
    assert PartialTree.from_witness(*repeat_subtree(MAX_DEPTH)).update({"a": 1}).get("a") == 1
    with pytest.raises(InvalidWitnessError):
        PartialTree.from_witness(*repeat_subtree(MAX_DEPTH + 1)).get("a")


def test_W9c_repeated_subtree_counts_at_every_position() -> None:
    with pytest.raises(WitnessLimitError):
        PartialTree.from_witness(*repeat_subtree(MAX_DEPTH)).update(dict.fromkeys(islice(map(str, count()), 20), 1))


def test_W9c_limit_is_exceeded_by_exactly_one_node_and_that_witness_is_accepted() -> None:
    keys = [f"{number:0128}" for number in range(1_000)]
    tree = build_tree((key, bytes(1_024)) for key in keys)
    recorder = PartialTree.from_tree(tree)
    with pytest.raises(WitnessLimitError):
        list(map(recorder.get, keys))
    witness = recorder.nodes.witness
    assert measure_witness(witness[:-1]) <= MAX_WITNESS_BYTES < measure_witness(witness) == recorder.nodes.size
    with pytest.raises(WitnessLimitError):
        list(map(PartialTree.from_witness(tree.root, witness).get, keys))
    largest = BUCKET + encode([(key, bytes(1_024)) for key in keys[:8]])
    assert MAX_WITNESS_BYTES + measure_witness([largest]) <= MAX_ENCODED_WITNESS_BYTES


@pytest.mark.parametrize(
    "witness", [[bytes(MAX_ENCODED_WITNESS_BYTES)], [b""] * (MAX_WITNESS_NODES + 1)], ids=["bytes", "nodes"]
)
def test_W9b_witness_that_no_step_needs_is_refused_unread(witness: list[bytes]) -> None:
    with pytest.raises(InvalidWitnessError):
        PartialTree.from_witness(ZERO_DIGEST, witness)
