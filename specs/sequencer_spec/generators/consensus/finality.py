"""Cases for the commit rule (C4, E4, R2) and for the conditions under which a validator may sign (P1, V1, V11, V12)."""

from collections.abc import Iterator
from itertools import combinations

from sequencer_spec.consensus import voting
from sequencer_spec.consensus.finality import Block, Finality
from sequencer_spec.encoding import InvalidError
from sequencer_spec.generators.case import Case, Handler, Json

KINDS: dict[str, int] = {
    "proposal": voting.PROPOSAL,
    "notarize": voting.NOTARIZE,
    "nullify": voting.NULLIFY,
    "finalize": voting.FINALIZE,
}
FINALITY = """
Return what a node knows is final after each of the `steps` (C4, E4, R2). The blocks 0 to `last` are distinct. Block 0
has height and view 0. Block n is a child of block n - 1 in view n, unless `forks` gives it another [parent, view].
The block `closing`, if any, closes the epoch. A range is [first, last].

The node starts with the executed block `head`, the finalized view of the block `finalized` (both 0 by default), and the
headers of these two and of the blocks that it has `voted` for. It has the finalization if `has_finalization` is set.
A step delivers any of these, in this order: the notarization of `notarized`, the range of `headers`, the range
of `finalizations`, and the block `synced`, which block sync has proven with its finalization. The node then extends its
chain. Its tables `headers_unfinalized` and `finalizations_waiting` hold exactly as much as "Bounds" says.

A result is "conflict" if the node stops. Otherwise it has these fields:
`finalized`, `has_finalization`: the block of the finalized view, and whether the node holds its finalization.
`head`, `missing`: the newest final block whose ancestors are known, and the newest that lacks its header or else null.
`is_complete`: whether the finalized chain has reached the finalized view.
`delivered`, `proven`: how many blocks it has passed on to delivery so far, and how many with their own finalization.
`has_closing_proof`: whether its finalization proves the closing block final.
`holds`: whether it holds the header of the block `watched`. This is omitted if there is none.
`exceeded`: its tables that exceed their bounds (I11).
"""


def _run_finality(given: Json) -> Json:
    blocks = [Block(parent=-1, view=0, height=0, is_closing=False)]
    for number in range(1, given["last"] + 1):
        parent, view = given.get("forks", {}).get(str(number), (number - 1, number))
        blocks.append(Block(parent, view, blocks[parent].height + 1, number == given.get("closing")))
    head = given.get("head", 0)
    voted = given.get("voted", [])
    state = Finality(blocks, [head], given.get("finalized", 0), given.get("has_finalization", False), set(voted))
    state.closing = head if blocks[head].is_closing else None
    state.waiting = [state.finalized] if state.has_finalization else []
    state.add_headers([state.finalized, *voted])
    results: list[Json] = []
    for step in given["steps"]:
        try:
            result = _perform(state, step)
        except InvalidError:
            return [*results, "conflict"]
        results.append(result | ({"holds": given["watched"] in state.headers} if "watched" in given else {}))
    return results


def _perform(state: Finality, step: Json) -> Json:
    if "notarized" in step:
        state.protected.add(step["notarized"])
    first, last = step.get("headers", (1, 0))
    state.add_headers(range(first, last + 1))
    first, last = step.get("finalizations", (1, 0))
    for number in range(first, last + 1):
        state.add_finalization(number)
    if "synced" in step:
        state.add_synced(step["synced"])
    missing = state.extend()
    return {
        "finalized": state.finalized,
        "has_finalization": state.has_finalization,
        "head": state.chain[-1],
        "missing": missing,
        "is_complete": missing is None,
        "delivered": len(state.delivered),
        "proven": sum(state.delivered.values()),
        "has_closing_proof": state.has_closing_proof,
        "exceeded": [],
    }


def _headers(first: int, *, through: int | None = None) -> Json:
    """Return the step that delivers the header of one block, or those of a range."""
    return {"headers": [first, through or first]}


def _finalize(first: int, *, through: int | None = None) -> Json:
    """Return the step that delivers the finalization of one block, or those of a range."""
    return {"finalizations": [first, through or first]}


def _fork(*, block: int, parent: int, view: int) -> Json:
    """Return an entry of the input `forks`."""
    return {str(block): [parent, view]}


def _make_case(name: str, rules: str, *, steps: list[Json], is_negative: bool = False, **start: Json) -> Case:
    return Case(name, rules, {"last": 5, **start, "steps": steps}, is_negative)


def _list_finality() -> Iterator[Case]:
    yield from _list_finalizations()
    yield from _list_synced_blocks()
    yield from _list_chain_ends()
    yield from _list_bounds()


def _list_finalizations() -> Iterator[Case]:
    """Yield cases in which finalizations extend the chain, also after a restart or a snapshot."""
    yield _make_case("A header alone makes no block final", "C4.4", steps=[_headers(1)], is_negative=True)
    yield _make_case("A header and its finalization make a block final", "C4.4", steps=[_headers(1), _finalize(1)])
    yield _make_case(
        "Blocks become final when the last header arrives, with their own finalizations",
        "C4.4",
        steps=[_finalize(2), _finalize(3), _headers(2, through=3), _headers(1)],
    )
    yield _make_case(
        "An older finalization does not lower the finalized view",
        "C4.4",
        steps=[_finalize(3), _finalize(2), _headers(1, through=3)],
        is_negative=True,
    )
    yield _make_case(
        "A block that is skipped does not become final",
        "C4.4",
        forks=_fork(block=3, parent=1, view=3),
        steps=[_headers(1, through=3), _finalize(3)],
        is_negative=True,
    )
    yield _make_case(
        "A stored finalization above the executed block needs only the headers between them",
        "R1 C4.4",
        head=1,
        finalized=3,
        has_finalization=True,
        steps=[{}, _headers(2)],
    )
    yield _make_case(
        "Executed blocks above the stored finalization are not delivered again",
        "R1 O1.2",
        head=3,
        finalized=1,
        has_finalization=True,
        steps=[{}, _finalize(2), _finalize(3), _headers(4) | _finalize(4)],
        is_negative=True,
    )
    yield _make_case(
        "After a snapshot, the finalization of its block is adopted, but not that of another",
        "R2 C2b.2",
        head=2,
        finalized=2,
        forks=_fork(block=3, parent=1, view=2),
        steps=[_finalize(1), _finalize(3), _finalize(2)],
        is_negative=True,
    )


def _list_synced_blocks() -> Iterator[Case]:
    """Yield cases in which block sync proves a block."""
    yield _make_case(
        "A synced block is final although later headers are missing",
        "R2 C4.4",
        steps=[_finalize(5), _headers(1, through=2) | {"synced": 2}, _headers(3, through=5)],
    )
    yield _make_case(
        "A synced block is not final until it and its ancestors are held",
        "R2 C4.4",
        steps=[{"synced": 2}, _headers(2) | {"synced": 2}, _headers(1) | {"synced": 2}],
        is_negative=True,
    )
    yield _make_case(
        "A synced block at a final height does not change the chain",
        "R2 I1.1",
        forks=_fork(block=3, parent=1, view=3),
        steps=[_headers(1, through=3) | _finalize(2), {"synced": 1}, {"synced": 3}],
        is_negative=True,
    )
    yield _make_case(
        "A long synced run supplies the header that a finalization lacked",
        "R2 I11.1",
        # The run is longer than the 1,024 headers that the table `headers_finalized` holds.
        last=1_030,
        steps=[_headers(2, through=1_030) | _finalize(1_030), _headers(1) | {"synced": 1_029}],
    )


def _list_chain_ends() -> Iterator[Case]:
    """Yield cases in which a conflict or the closing block ends delivery."""
    yield _make_case(
        "A finalization of a longer fork stops the node",
        "C4.3 I1.1",
        forks=_fork(block=2, parent=0, view=2),
        steps=[_headers(1, through=3) | _finalize(1), _finalize(3)],
        is_negative=True,
    )
    yield _make_case(
        "A finalization of another block at the executed height stops the node",
        "C4.3 I1.1",
        head=1,
        finalized=1,
        forks=_fork(block=2, parent=0, view=2),
        steps=[_headers(2) | _finalize(2)],
        is_negative=True,
    )
    yield _make_case(
        "A finalization of another block in the executed block's view stops the node",
        "C4.3 I1.1",
        head=1,
        forks=_fork(block=2, parent=0, view=1),
        steps=[_headers(2) | _finalize(2)],
        is_negative=True,
    )
    yield _make_case(
        "Descendants of the closing block prove it final and are not delivered",
        "E4.3 E4b.2",
        closing=2,
        steps=[_headers(1, through=4) | _finalize(3), _finalize(4)],
        is_negative=True,
    )
    yield _make_case(
        "After a restart, an older finalization does not prove the closing block, and voted headers are kept",
        "E4b.1 E4b.3",
        closing=3,
        head=3,
        finalized=1,
        has_finalization=True,
        voted=[2],
        watched=2,
        steps=[{}, _headers(4) | _finalize(4)],
        is_negative=True,
    )


def _list_bounds() -> Iterator[Case]:
    """Yield cases that fill the tables of finalizations and headers, which hold 4,096 each."""
    yield _make_case(
        "The oldest of 4,097 waiting finalizations is not kept",
        "I11.1",
        last=4_097,
        voted=[1],
        steps=[_finalize(1, through=4_097), _headers(1, through=4_097)],
        is_negative=True,
    )
    yield _make_case(
        "The oldest of 4,097 headers is not kept",
        "I11.1",
        last=4_097,
        watched=1,
        steps=[_headers(1, through=4_096), _headers(4_097)],
        is_negative=True,
    )
    yield _make_case(
        "Notarized headers are not evicted, whether they arrive before or after the notarization",
        "C4 I11.1",
        last=4_098,
        steps=[_headers(1), {"notarized": 1}, {"notarized": 2}, _headers(2, through=4_098), _finalize(2)],
        is_negative=True,
    )
    yield _make_case(
        "Headers up to the finalized view do not count towards the bound",
        "C4 I11.1",
        last=4_098,
        watched=3,
        forks=_fork(block=1, parent=0, view=2) | _fork(block=2, parent=0, view=2),
        steps=[_headers(3), _headers(1, through=2) | _finalize(2), _headers(2), _headers(4, through=4_098)],
        is_negative=True,
    )


def _run_permissions(given: Json) -> Json:
    signed = [(KINDS[kind], view) for kind, view in given["signed"]]
    views = given["view"], given["current_view"], given["finalized_view"]
    return {kind: voting.may_sign(KINDS[kind], *views, signed, given["is_nullified"]) for kind in given["kinds"]}


def _list_permissions() -> Iterator[Case]:
    votes = ["notarize", "nullify", "finalize"]
    usual = {"view": 5, "current_view": 5, "finalized_view": 4, "signed": [], "is_nullified": False, "kinds": [*KINDS]}

    def refusal(name: str, rules: str, **changes: Json) -> Case:
        return Case(name, rules, usual | changes, is_negative=True)

    yield Case("Everything may be signed in a new view", "V1.1 V12.1", usual)
    yield refusal("No vote may be signed in an earlier view", "V1.1 V12.3", current_view=6, kinds=votes)
    yield refusal("Only a finalize vote may be signed in a later view", "V1.1 V12.1", view=6, kinds=votes)
    yield refusal("No vote may be signed in the finalized view", "V1.2 C4.1", finalized_view=5, kinds=votes)
    yield refusal("Nothing may be signed below the highest logged view", "R1.1", signed=[["notarize", 6]])
    yield refusal("No finalize vote may be signed in a nullified view", "V12.1", is_nullified=True, kinds=["finalize"])
    for kinds in (*combinations(KINDS, 1), *combinations(KINDS, 2)):
        name = f"A log with {' and '.join(kinds)} records forbids the signatures that conflict with them"
        yield refusal(name, "P5.4 V1.3 V11.4 V11.5 V12.1", signed=[[kind, 5] for kind in kinds])


HANDLERS = [
    Handler("finalized_chain", FINALITY, _run_finality, _list_finality),
    Handler(
        "signing_permissions",
        """Return, for each of the `kinds`, whether a validator may make a new signature of that kind for `view`
        (P1, V1, V11, V12, C4, R1). It is in `current_view` and knows `finalized_view`. Its vote log has the records
        `signed`, as [kind, view]. `is_nullified` says whether it holds the nullification of `view`.""",
        _run_permissions,
        _list_permissions,
    ),
]
