"""Vectors for the statements of validity proofs."""

from collections.abc import Iterator

from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.samples import fill
from sequencer_spec.poseidon import to_bytes
from sequencer_spec.validity import NOBODY, ValidityState, compute_tree_key

ALICE, BOB, CAROL, DAVE = (f"balance/USD/{fill(number).hex()}" for number in range(1, 5))
STATE = {ALICE: "100", BOB: "7"}


def _run_steps(given: Json) -> Json:
    amounts = {key: int(value) for key, value in given["state"].items()}
    state = ValidityState.from_genesis(from_hex(given["network_id"]), given["rollup"], amounts)
    first = state.compute_digest()
    for number, step in enumerate(given["steps"]):
        payer, recipient = (compute_tree_key(step[role]) if step[role] else NOBODY for role in ("payer", "recipient"))
        state.run(number, payer, recipient, int(step["amount"]))
    digests = {
        "first": first,
        "last": state.compute_digest(),
        "root": state.compute_root(),
        "step_chain": state.step_chain,
        "void_chain": state.void_chain,
    }
    hashes = {name: to_hex(to_bytes(digest)) for name, digest in digests.items()}
    return {**hashes, "size": len(state.balances), "void_steps": state.void_steps}


def _pay(amount: int, *, payer: str | None = None, recipient: str | None = None) -> Json:
    """Return a step. It is a credit if it has no payer, and a debit if it has no recipient."""
    return {"payer": payer, "recipient": recipient, "amount": str(amount)}


def _list_cases() -> Iterator[Case]:
    def case(name: str, *, rules: str, is_negative: bool = False, **changes: Json) -> Case:
        given = {"network_id": to_hex(fill(255)), "rollup": 4, "state": STATE, "steps": []}
        return Case(name, rules, given | changes, is_negative)

    yield case("An empty rollup has one leaf", rules="Z2.1 Z2.2", state={})
    yield case("The genesis orders its leaves by key", rules="Z2.2 Z2.3", state={**STATE, CAROL: "1", DAVE: "2"})
    yield case("Keys other than balances have no leaf", rules="Z2.3", state={**STATE, "kv/a": "1"})
    yield case("Another rollup has another digest", rules="Z4.2", rollup=5)
    yield case("Another network has another digest", rules="Z4.2", network_id=to_hex(fill(254)))

    yield case(
        "A transfer of a whole balance keeps the payer's leaf",
        rules="Z2.4 Z3.1 Z4.1",
        steps=[_pay(100, payer=ALICE, recipient=BOB)],
    )
    yield case(
        "A transfer to oneself changes only the chain",
        rules="Z3.1 Z4.1",
        steps=[_pay(100, payer=ALICE, recipient=ALICE)],
    )
    yield case("A debit has no recipient", rules="Z3.1 Z4.1", steps=[_pay(1, payer=ALICE)])
    yield case(
        "New leaves follow in the order of their credits",
        rules="Z2.4",
        steps=[_pay(1, recipient=DAVE), _pay(2, payer=BOB, recipient=CAROL)],
    )
    yield case(
        "The greatest amount can be credited and spent",
        rules="Z4.1",
        steps=[_pay(2**62 - 1, recipient=CAROL), _pay(2**62 - 1, payer=CAROL, recipient=DAVE)],
    )

    bob_pays = _pay(8, payer=BOB, recipient=CAROL)
    yield case("A step that lacks one unit is void and adds no leaf", rules="Z4.1", steps=[bob_pays], is_negative=True)
    yield case("A payer without a leaf makes a step void", rules="Z4.1", steps=[_pay(1, payer=CAROL)], is_negative=True)
    yield case(
        "A step is void if it spends what a void step would have paid",
        rules="Z4.1",
        steps=[bob_pays, _pay(1, payer=ALICE, recipient=BOB), _pay(1, payer=CAROL, recipient=ALICE), bob_pays],
        is_negative=True,
    )


HANDLERS = [
    Handler(
        "validity_statement",
        """Run the steps of a validity rollup, and compute the digests that a fold of them states (validity-proofs.md).
        Input: {network_id, rollup, state (decimal amounts by key), steps}. A step is {payer, recipient, amount}, where
        an account is the state key of its balance, or null.
        Output: {first, last (the digests of the two states), root, size, step_chain, void_chain, void_steps}.""",
        _run_steps,
        _list_cases,
    )
]
