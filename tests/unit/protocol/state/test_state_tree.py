"""The state tree is persistent, and its root depends only on its contents."""

import gc

import pytest

from sequencer.protocol.primitives import StateValue
from sequencer.protocol.state.state_tree import MAX_BUCKET_ENTRIES, StateTree, build_tree, compute_ordered_root


def make_entries(count: int) -> list[tuple[str, StateValue]]:
    return [(f"kv/{number}", number + 1) for number in range(count)]


def test_ninth_key_splits_a_bucket_and_its_removal_merges_it_again() -> None:
    entries = make_entries(MAX_BUCKET_ENTRIES)
    small = build_tree(entries)
    large = small.update({"kv/more": 1})
    assert [len(tree.get_path("kv/more")[0]) for tree in (small, large)] == [0, 1]
    assert large.update({"kv/more": None}).root == small.root


def test_incremental_updates_equal_building_from_scratch() -> None:
    tree = StateTree()
    state: dict[str, StateValue] = {}
    for batch in ({f"kv/{n}": n + 1 for n in range(300)}, {f"kv/{n}": 7 for n in range(50)}):
        state.update(batch)
        tree = tree.update(batch)
    gone = {f"kv/{n}": None for n in range(20, 295)}
    tree = tree.update(gone)
    assert tree.root == build_tree((k, v) for k, v in state.items() if k not in gone).root


def test_value_type_affects_the_root() -> None:
    assert build_tree([("a", 1)]).root != build_tree([("a", b"\x01")]).root


def test_empty_update_returns_the_same_tree() -> None:
    tree = build_tree(make_entries(30))
    assert tree.update({}) is tree


def test_entry_order_is_independent_of_insertion_order() -> None:
    entries = make_entries(100)
    forward = build_tree(entries)
    backward = build_tree(reversed(entries))
    assert list(forward.get_entries()) == list(backward.get_entries())
    assert sorted(forward.get_entries()) == sorted(entries)


@pytest.mark.parametrize("count", [0, 1, MAX_BUCKET_ENTRIES, MAX_BUCKET_ENTRIES + 1, 200, 5_000])
def test_streamed_root_equals_the_tree_root(count: int) -> None:
    tree = build_tree(make_entries(count))
    assert compute_ordered_root(tree.get_entries()) == tree.root


def test_reordered_or_repeated_entries_do_not_give_the_tree_root() -> None:
    tree = build_tree(make_entries(200))
    ordered = tree.get_entries()
    assert compute_ordered_root(reversed(ordered)) is None
    assert compute_ordered_root([ordered[1], ordered[0], *ordered[2:]]) != tree.root
    assert compute_ordered_root([ordered[0]] * 20 + ordered[1:]) is None


def test_update_shares_untouched_subtrees() -> None:
    tree = build_tree(make_entries(1_000))
    changed = tree.update({"kv/1": 99})
    shared = sum(old is new for old, new in zip(tree.node, changed.node, strict=True))
    assert shared == 15


def test_update_leaves_the_old_version_unchanged() -> None:
    old = build_tree(make_entries(100))
    new = old.update({"kv/1": 99, "kv/2": None, "kv/new": b"x", "kv/absent": None})
    assert [old.get(f"kv/{name}") for name in ("1", "2", "new", "absent")] == [2, 3, None, None]
    assert [new.get(f"kv/{name}") for name in ("1", "2", "new", "absent")] == [99, None, b"x", None]


def test_nodes_are_not_tracked_by_the_garbage_collector() -> None:
    """Tracked nodes would make every collection scan the whole state."""
    gc.collect()
    gc.freeze()  # Each collection would otherwise scan what earlier tests have cached.
    tree = build_tree(make_entries(1_000))
    for _ in range(10):
        gc.collect()
    assert not gc.is_tracked(tree.node)
