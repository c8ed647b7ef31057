"""Vectors for the statements of validity proofs."""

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


def _make_case(
    name: str, rules: str, *steps: tuple[str | None, str | None, int], is_negative: bool = False, **changes: Json
) -> Case:
    listed = [{"payer": payer, "recipient": recipient, "amount": str(amount)} for payer, recipient, amount in steps]
    given = {"network_id": to_hex(fill(255)), "rollup": 4, "state": STATE, "steps": listed}
    return Case(name, rules, given | changes, is_negative)


def _list_cases() -> list[Case]:
    return [
        _make_case("An empty rollup has one leaf", "Z2.1 Z2.2", state={}),
        _make_case("The genesis orders its leaves by key", "Z2.2 Z2.3", state={**STATE, CAROL: "1", DAVE: "2"}),
        _make_case("Keys other than balances have no leaf", "Z2.3", state={**STATE, "kv/a": "1"}),
        _make_case("Another rollup has another digest", "Z4.2", rollup=5),
        _make_case("Another network has another digest", "Z4.2", network_id=to_hex(fill(254))),
        _make_case("A transfer of a whole balance keeps the payer's leaf", "Z2.4 Z3.1 Z4.1", (ALICE, BOB, 100)),
        _make_case("A transfer to oneself changes only the chain", "Z3.1 Z4.1", (ALICE, ALICE, 100)),
        _make_case("A debit has no recipient", "Z3.1 Z4.1", (ALICE, None, 1)),
        _make_case("New leaves follow in the order of their credits", "Z2.4", (None, DAVE, 1), (BOB, CAROL, 2)),
        _make_case(
            "The greatest amount can be credited and spent", "Z4.1", (None, CAROL, 2**62 - 1), (CAROL, DAVE, 2**62 - 1)
        ),
        _make_case("A step that lacks one unit is void and adds no leaf", "Z4.1", (BOB, CAROL, 8), is_negative=True),
        _make_case("A payer without a leaf makes a step void", "Z4.1", (CAROL, None, 1), is_negative=True),
        _make_case(
            "A step is void if it spends what a void step would have paid",
            "Z4.1",
            *((BOB, CAROL, 8), (ALICE, BOB, 1), (CAROL, ALICE, 1), (BOB, CAROL, 8)),
            is_negative=True,
        ),
    ]


HANDLERS = [
    Handler(
        "validity_statement",
        """Run the steps of a validity rollup, and compute the digests that a fold of them states (validity.md).
        Input: {network_id, rollup, state (decimal amounts by key), steps}. A step is {payer, recipient, amount}, where
        an account is the state key of its balance, or null.
        Output: {first, last (the digests of the two states), root, size, step_chain, void_chain, void_steps}.""",
        _run_steps,
        _list_cases,
    )
]
