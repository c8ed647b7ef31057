"""Vectors for Merkle lists and the state tree."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from sequencer_spec.claims import Claim, ClaimKind, encode_pages
from sequencer_spec.draws.fixed import list_drawn_cases
from sequencer_spec.draws.functions import draw_merkle_list
from sequencer_spec.encoding import U64_MAX, decode, require
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.samples import fill, report_validity, to_wire
from sequencer_spec.generators.variants import name_positions, put
from sequencer_spec.merkle import MerklePath, compute_root
from sequencer_spec.state_tree import TreeProof, compute_state_root, get_digit


def _build_list(given: Json) -> Json:
    elements = [from_hex(element) for element in given["elements"]]
    paths = [to_wire(MerklePath.build(elements, index)) for index in range(len(elements))]
    return {"root": to_hex(compute_root(elements)), "paths": paths}


def _list_merkle_lists() -> Iterator[Case]:
    """Yield the shortest list of each shape, and then drawn lists."""
    rule = "encoding#merkle-lists"

    def case(name: str, *, elements: list[bytes]) -> Case:
        return Case(name, rule, {"elements": [to_hex(element) for element in elements]})

    yield case("An empty list has a root and no paths", elements=[])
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
    elements = [b"a", b"b", b"c", b"d", b"e"]
    middle = MerklePath.build(elements, 2)
    last = MerklePath.build(elements, 4)
    examples = Examples(rules="encoding#merkle-lists.1")
    examples.accept("The path of an only element", MerklePath(index=0, count=1, siblings=()))
    examples.accept("A path with siblings on both sides", middle)
    examples.accept("A path that skips two unpaired levels", last)
    longest = MerklePath(index=2**39 + 5, count=2**40, siblings=(fill(1),) * 40)
    examples.accept("A path with 40 siblings and an index beyond 32 bits", longest)
    examples.reject("A path into an empty list", MerklePath(index=0, count=0, siblings=()))
    examples.reject("A path whose index equals its count", MerklePath(index=1, count=1, siblings=()))
    examples.reject("A path with a missing sibling", replace(middle, siblings=middle.siblings[:-1]))
    examples.reject("A path with a sibling left over", replace(last, siblings=last.siblings * 2))
    examples.reject("A path with 41 siblings", MerklePath(index=0, count=2**41, siblings=(fill(1),) * 41))
    return examples.to_cases(_follow_path, lambda path: {"element": to_hex(b"c"), "path": to_wire(path)})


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
        Case(name, "encoding#state-tree", {"state": {key: _to_json(state[key]) for key in state}, "key": "kv/0"})
        for name, state in states.items()
    ]


@report_validity
def _follow_tree_proof(given: Json) -> Json:
    proof = decode(from_hex(given["proof"]), TreeProof)
    return {"root": to_hex(proof.compute_root(given["key"])), "value": _to_json(proof.get_value(given["key"]))}


def _make_bucket(*entries: tuple[str, int | bytes], depth: int = 0) -> TreeProof:
    """Return the proof of a bucket below `depth` branches that have no other children."""
    return TreeProof(entries, levels=((0, ()),) * depth)


def _list_tree_proof_cases() -> list[Case]:
    """Return proofs for the key `kv/0`. A level is the bitmap and the digests of a branch's other children."""
    good = TreeProof.build(_make_state(9), "kv/0")
    entries = tuple(_make_state(9).items())
    ((bitmap, digests),) = good.levels
    examples = Examples(rules="encoding#state-tree.1")
    examples.accept("A proof of absence from the empty state", _make_bucket())
    examples.accept("A proof of the only key of a state", _make_bucket(("kv/0", 1)))
    examples.accept("A proof of a present key", good)
    examples.accept("A proof of absence that ends in an empty subtree", replace(good, entries=()))
    examples.accept("A bucket of eight entries at depth 0", _make_bucket(*entries[:8]))
    examples.accept("A bucket of nine entries at depth 64", _make_bucket(*entries, depth=64))

    examples.reject("A bucket with descending keys", _make_bucket(("kv/1", 1), ("kv/0", 1)))
    examples.reject("A bucket with a repeated key", _make_bucket(("kv/0", 1), ("kv/0", 2)))
    examples.reject("A bucket of nine entries at depth 63", _make_bucket(*entries, depth=63))
    own_bit = 1 << get_digit("kv/0", 0)
    level = (bitmap | own_bit, (*digests, fill(1)))
    examples.reject("A bitmap that includes the key's own child", TreeProof(entries=(), levels=(level,)))
    examples.reject("A level with a missing digest", replace(good, levels=((bitmap, digests[1:]),)))
    examples.reject("A level with a zero digest", replace(good, levels=((bitmap, (fill(0), *digests[1:])),)))
    examples.reject("A proof with 65 levels", _make_bucket(depth=65))
    examples.reject("A bucket that stores the amount zero", _make_bucket(("kv/0", 0)), rules="encoding#encoding")
    _add_position_examples(examples)
    return examples.to_cases(_follow_tree_proof, lambda proof: {"key": "kv/0", "proof": to_wire(proof)})


def _add_position_examples(examples: Examples) -> None:
    """Put each fault of a level or a bucket first, in the middle and last."""

    def with_level(depth: int, *, bitmap: int, digests: list[bytes]) -> TreeProof:
        empty = _make_bucket(depth=3)
        return replace(empty, levels=put(empty.levels, [depth], (bitmap, tuple(digests))))

    entries = tuple(_make_state(4).items())
    for index, position in name_positions(3).items():
        own_bit = 1 << get_digit("kv/0", index)
        other_bit = 2 if own_bit == 1 else 1
        subject = f"A proof whose {position} level"
        examples.reject(f"{subject} includes the key's own child", with_level(index, bitmap=own_bit, digests=[fill(1)]))
        examples.reject(f"{subject} lacks a digest", with_level(index, bitmap=other_bit, digests=[]))
        examples.reject(
            f"{subject} has a surplus digest", with_level(index, bitmap=other_bit, digests=[fill(1), fill(2)])
        )
        examples.reject(f"{subject} has a zero digest", with_level(index, bitmap=other_bit, digests=[fill(0)]))
        repeated = put(entries, [index + 1], entries[index])
        examples.reject(f"A bucket whose {position} pair has one key", _make_bucket(*repeated))


def _update_state(given: Json) -> Json:
    state: dict[str, int] = {}
    versions = []
    for writes in given["updates"]:
        changed = sorted(key for key, value in writes.items() if value != state.get(key, 0))
        state = {key: value for key, value in (state | writes).items() if value}
        versions.append({"root": to_hex(compute_state_root(state)), "changed": changed})
    return {"versions": versions}


def _list_state_updates() -> Iterator[Case]:
    def write(keys: list[str], amount: int = 1) -> dict[str, int]:
        return dict.fromkeys(keys, amount)

    def delete(keys: list[str]) -> dict[str, int]:
        return write(keys, amount=0)

    def case(name: str, *, updates: list[dict[str, int]]) -> Case:
        return Case(name, "encoding#state-tree", {"updates": updates})

    keys = list(_make_state(400))
    yield case("An empty update leaves the state empty", updates=[write([])])
    yield case("Deleting the only key empties the state again", updates=[write(keys[:1]), delete(keys[:1])])
    yield case(
        "A bucket splits at nine entries and joins at eight",
        updates=[write(keys[:8]), write(keys[:9]), delete(keys[:1])],
    )
    branch = [key for key in keys if get_digit(key, 0) == 1][:12]
    sibling = next(key for key in keys if get_digit(key, 0) == 2)
    yield case(
        "A branch with a branch below it stays",
        updates=[write([*branch, sibling]), delete([sibling]), delete(branch[:4]), delete(branch)],
    )
    yield case(
        "A large state grows, changes and shrinks",
        updates=[write(keys[:150]), write(keys[140:170], amount=2), write([]), delete(keys[8:170])],
    )


CLAIM_KEY_BYTES = 53
"""The length of the kind, the id and the payee, which precede a claim's amount in a page."""


def _update_claims(given: Json) -> Json:
    claims: dict[bytes, Claim] = {}
    versions = []
    for changes in given["updates"]:
        for change in map(from_hex, changes):
            key, amount = change[:CLAIM_KEY_BYTES], change[CLAIM_KEY_BYTES:]
            if amount:
                claims[key] = Claim(ClaimKind(key[0]), id=key[1:33], payee=key[33:], amount=int.from_bytes(amount))
            else:
                claims.pop(key, None)
        root, pages = encode_pages([claims[key] for key in sorted(claims)])
        index = {f"page/eth/{path}": page for path, page in pages.items() if page}
        versions.append({"root": to_hex(root.digest), "index_root": to_hex(compute_state_root(index))})
    return {"versions": versions}


def _list_claim_updates() -> list[Case]:
    claims = [
        Claim(ClaimKind.BALANCE, id=fill(number), payee=fill(number)[:20], amount=number).to_bytes()
        for number in range(1, 31)
    ]
    removals = [claim[:CLAIM_KEY_BYTES] for claim in claims]
    histories: dict[str, list[list[bytes]]] = {
        "An empty update leaves the tree empty": [[]],
        "Removing the only claim empties the tree again": [claims[:1], removals[:1]],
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
        """Build a Merkle list (encoding.md, "Merkle lists").
        Input: {elements}. Output: {root, paths (the encoded path of each element)}.""",
        _build_list,
        _list_merkle_lists,
    ),
    Handler(
        "merkle_path",
        """Compute the root to which a Merkle path leads (encoding.md, "Merkle lists").
        Input: {element, path (encoded)}. Output: {valid: false}, or {valid: true, root}.""",
        _follow_path,
        _list_path_cases,
    ),
    Handler(
        "state_tree",
        """Build a state tree and prove one key (encoding.md, "State tree").
        Input: {state (an object whose values are decimal amounts or hex bytes), key}.
        Output: {root, proof (encoded)}.""",
        _build_tree,
        _list_tree_cases,
    ),
    Handler(
        "tree_proof",
        """Compute the root to which a tree proof leads (encoding.md, "State tree").
        Input: {key, proof (encoded)}.
        Output: {valid: false}, or {valid: true, root, value (a decimal amount, hex bytes, or null if absent)}.""",
        _follow_tree_proof,
        _list_tree_proof_cases,
    ),
]
