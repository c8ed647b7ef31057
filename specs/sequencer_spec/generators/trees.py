"""Vectors for Merkle lists and the state tree."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from sequencer_spec.claims import Claim, ClaimKind, encode_pages
from sequencer_spec.draws.fixed import list_drawn_cases
from sequencer_spec.draws.functions import draw_merkle_list
from sequencer_spec.encoding import U64_MAX, decode, require
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.samples import fill, list_validity_cases, report_validity, to_wire
from sequencer_spec.generators.variants import name_positions, put
from sequencer_spec.merkle import MerklePath, compute_root
from sequencer_spec.state_tree import TreeProof, compute_state_root, get_digit


def _build_list(given: Json) -> Json:
    elements = [from_hex(element) for element in given["elements"]]
    paths = [to_wire(MerklePath.build(elements, index)) for index in range(len(elements))]
    return {"root": to_hex(compute_root(elements)), "paths": paths}


def _list_merkle_lists() -> Iterator[Case]:
    """Yield the shortest list of each shape, and then drawn lists."""
    rule = "objects#merkle-lists"

    def case(name: str, *, elements: list[bytes]) -> Case:
        return Case(name, rule, {"elements": [to_hex(element) for element in elements]})

    yield case("An empty list has a root and no paths", elements=[])
    yield case("A list of one empty element has another root than the empty list", elements=[b""])
    yield case("The path of an only element has no siblings", elements=[b"a"])
    yield case("Two elements are each other's siblings", elements=[b"a", b"b"])
    yield case("The last of three elements is promoted, and has one sibling", elements=[b"a", b"b", b"c"])
    yield case("Repeating the last of three elements changes the root", elements=[b"a", b"b", b"c", b"c"])
    yield case("The last of five elements is promoted twice", elements=[b"a", b"b", b"c", b"d", b"e"])
    yield from list_drawn_cases(draw_merkle_list, rule, count=10)


@report_validity
def _follow_path(given: Json) -> Json:
    root = decode(from_hex(given["path"]), MerklePath).compute_root(from_hex(given["element"]))
    require(root is not None, "the path is malformed")
    return {"root": to_hex(root)}


def _list_path_cases() -> list[Case]:
    rule = "objects#merkle-lists.1"
    elements = [b"a", b"b", b"c", b"d", b"e"]
    middle = MerklePath.build(elements, 2)
    last = MerklePath.build(elements, 4)
    valid = [
        ("The path of an only element", rule, MerklePath(0, 1, ())),
        ("A path with siblings on both sides", rule, middle),
        ("A path that skips two unpaired levels", rule, last),
        ("A path with 40 siblings and an index beyond 32 bits", rule, MerklePath(2**39 + 5, 2**40, (fill(1),) * 40)),
    ]
    invalid = [
        ("A path into an empty list", rule, MerklePath(0, 0, ())),
        ("A path whose index equals its count", rule, MerklePath(1, 1, ())),
        ("A path with a missing sibling", rule, replace(middle, siblings=middle.siblings[:-1])),
        ("A path with a sibling left over", rule, replace(last, siblings=last.siblings * 2)),
        ("A path with 41 siblings", rule, MerklePath(0, 2**41, (fill(1),) * 41)),
    ]
    return list_validity_cases(
        _follow_path, lambda path: {"element": to_hex(b"c"), "path": to_wire(path)}, valid, invalid
    )


def _to_json(value: int | bytes | None) -> Json:
    return to_hex(value) if isinstance(value, bytes) else value and str(value)


def _build_tree(given: Json) -> Json:
    state = {key: from_hex(value) if value.startswith("0x") else int(value) for key, value in given["state"].items()}
    return {"root": to_hex(compute_state_root(state)), "proof": to_wire(TreeProof.build(state, given["key"]))}


def _make_state(size: int) -> dict[str, int | bytes]:
    return {f"kv/{number}": number + 1 for number in range(size)}


def _list_tree_cases() -> list[Case]:
    one_child = [key for key in _make_state(300) if get_digit(key, 0) == get_digit("kv/0", 0)][:9]
    states: dict[str, Mapping[str, int | bytes]] = {
        "An empty state has the zero digest": {},
        "A bucket sorts its keys by their bytes": {"b": b"\0", "a/b": U64_MAX, "B": 1, "a": b"blue", "10": 1, "9": 1},
        "Eight entries are one bucket": _make_state(8),
        "Nine entries are a branch": _make_state(9),
        "Nine entries with the same first digit are a branch with one child": dict.fromkeys(one_child, 1),
        "A large state has buckets at several depths": _make_state(150),
    }
    return [
        Case(name, "objects#state-tree", {"state": {key: _to_json(state[key]) for key in state}, "key": "kv/0"})
        for name, state in states.items()
    ]


@report_validity
def _follow_tree_proof(given: Json) -> Json:
    proof = decode(from_hex(given["proof"]), TreeProof)
    return {"root": to_hex(proof.compute_root(given["key"])), "value": _to_json(proof.get_value(given["key"]))}


def _list_tree_proof_cases() -> list[Case]:
    rule = "objects#state-tree.1"
    good = TreeProof.build(_make_state(9), "kv/0")
    nine = tuple(_make_state(9).items())
    ((bitmap, digests),) = good.levels
    own = 1 << get_digit("kv/0", 0)
    valid = [
        ("A proof of a present key", rule, good),
        ("A proof of absence that ends in an empty subtree", rule, replace(good, entries=())),
        ("A proof of absence from the empty state", rule, TreeProof((), ())),
        ("A bucket of eight entries at depth 0", rule, TreeProof(nine[:8], ())),
        ("A bucket of nine entries at depth 64", rule, TreeProof(nine, ((0, ()),) * 64)),
    ]
    invalid = [
        ("A bucket with descending keys", rule, TreeProof((("kv/1", 1), ("kv/0", 1)), ())),
        ("A bucket with a repeated key", rule, TreeProof((("kv/0", 1), ("kv/0", 2)), ())),
        ("A bucket of nine entries at depth 63", rule, TreeProof(nine, ((0, ()),) * 63)),
        ("A bitmap that includes the key's own child", rule, TreeProof((), ((bitmap | own, (*digests, fill(1))),))),
        ("A level with a missing digest", rule, replace(good, levels=((bitmap, digests[1:]),))),
        ("A level with a zero digest", rule, replace(good, levels=((bitmap, (fill(0), *digests[1:])),))),
        ("A proof with 65 levels", rule, TreeProof((), ((0, ()),) * 65)),
        ("A bucket that stores the amount zero", "objects#encoding", TreeProof((("kv/0", 0),), ())),
    ]
    four = tuple(_make_state(4).items())
    empty_levels = ((0, ()),) * 3
    for i, position in name_positions(3).items():
        own = 1 << get_digit("kv/0", i)
        other = 2 if own == 1 else 1
        for text, level in {
            "includes the key's own child": (own, (fill(1),)),
            "lacks a digest": (other, ()),
            "has a surplus digest": (other, (fill(1), fill(2))),
            "has a zero digest": (other, (fill(0),)),
        }.items():
            invalid.append(
                (f"A proof whose {position} level {text}", rule, TreeProof((), put(empty_levels, [i], level)))
            )
        invalid.append(
            (f"A bucket whose {position} pair has one key", rule, TreeProof(put(four, [i + 1], four[i]), ()))
        )
    return list_validity_cases(
        _follow_tree_proof, lambda proof: {"key": "kv/0", "proof": to_wire(proof)}, valid, invalid
    )


def _update_state(given: Json) -> Json:
    state: dict[str, int] = {}
    versions = []
    for writes in given["updates"]:
        changed = sorted(key for key, value in writes.items() if value != state.get(key, 0))
        state = {key: value for key, value in (state | writes).items() if value}
        versions.append({"root": to_hex(compute_state_root(state)), "changed": changed})
    return {"versions": versions}


def _list_state_updates() -> list[Case]:
    keys = list(_make_state(400))
    deep, other = ([key for key in keys if get_digit(key, 0) == digit][:12] for digit in (1, 2))
    histories = {
        "A bucket splits at nine entries and joins at eight": [(keys[:8], 1), (keys[:9], 1), (keys[:1], 0)],
        "A branch with a branch below it stays": [([*deep, other[0]], 1), (other[:1], 0), (deep[:4], 0), (deep, 0)],
        "A large state grows, changes and shrinks": [(keys[:150], 1), (keys[140:170], 2), ([], 1), (keys[8:170], 0)],
    }
    return [
        Case(name, "objects#state-tree", {"updates": [dict.fromkeys(*update) for update in updates]})
        for name, updates in histories.items()
    ]


def _update_claims(given: Json) -> Json:
    amounts: dict[bytes, bytes] = {}
    versions = []
    for changes in given["updates"]:
        amounts |= {change[:53]: change[53:] for change in map(from_hex, changes)}
        kept = sorted((head, int.from_bytes(amount)) for head, amount in amounts.items() if amount)
        root, pages = encode_pages([Claim(ClaimKind(head[0]), head[1:33], head[33:], amount) for head, amount in kept])
        index = {f"page/eth/{path}": page for path, page in pages.items() if page}
        versions.append({"root": to_hex(root.digest), "index_root": to_hex(compute_state_root(index))})
    return {"versions": versions}


def _list_claim_updates() -> list[Case]:
    claims = [Claim(ClaimKind.BALANCE, fill(i), fill(i)[:20], i).to_bytes() for i in range(1, 31)]
    removals = [claim[:53] for claim in claims]
    histories = {
        "A page splits at 15 claims and joins at 14": [claims[:14], claims[14:15], removals[:1]],
        "A branch forgets a child that becomes empty": [claims, removals[:15], removals[15:]],
    }
    return [
        Case(name, "S11", {"updates": [[*map(to_hex, update)] for update in updates]})
        for name, updates in histories.items()
    ]


HANDLERS = [
    Handler(
        "state_tree_updates",
        """Apply updates in turn to an empty state. Input: {updates (each has amounts by key, where 0 deletes)}.
        Output: {versions: [{root, changed (the sorted keys whose values differ from the previous version's)}]}.""",
        _update_state,
        _list_state_updates,
    ),
    Handler(
        "sum_tree_updates",
        """Apply updates in turn to the empty sum tree of the asset eth (S11). Input: {updates}. Each lists claims as a
        page stores them. One without its amount removes the claim.
        Output: {versions: [{root, index_root (the state root of the tree's pages alone)}]}.""",
        _update_claims,
        _list_claim_updates,
    ),
    Handler(
        "merkle_list",
        """Build a Merkle list (objects.md, "Merkle lists").
        Input: {elements}. Output: {root, paths (the encoded path of each element)}.""",
        _build_list,
        _list_merkle_lists,
    ),
    Handler(
        "merkle_path",
        """Compute the root to which a Merkle path leads (objects.md, "Merkle lists").
        Input: {element, path (encoded)}. Output: {valid: false}, or {valid: true, root}.""",
        _follow_path,
        _list_path_cases,
    ),
    Handler(
        "state_tree",
        """Build a state tree and prove one key (objects.md, "State tree").
        Input: {state (an object whose values are decimal amounts or hex bytes), key}.
        Output: {root, proof (encoded)}.""",
        _build_tree,
        _list_tree_cases,
    ),
    Handler(
        "tree_proof",
        """Compute the root to which a tree proof leads (objects.md, "State tree").
        Input: {key, proof (encoded)}.
        Output: {valid: false}, or {valid: true, root, value (a decimal amount, hex bytes, or null if absent)}.""",
        _follow_tree_proof,
        _list_tree_proof_cases,
    ),
]
