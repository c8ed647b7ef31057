"""Each constraint of each circuit refuses a forgery that the circuit accepts without it.

The prover builds small variants of its circuits for this; see `native/prover/src/checks.rs`.
"""

import random
from collections.abc import Callable, Iterator, Sequence

import pytest

from sequencer.node.extensions.cargo import build_prover
from sequencer.node.extensions.validity_proofs.program import ProverProgram
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.extensions.payments import AMOUNT_LIMIT
from sequencer.protocol.validity_proofs.ledger import ValidityLedger
from sequencer.protocol.validity_proofs.poseidon import FIELD_ORDER, pack
from sequencer.protocol.validity_proofs.proofs import AGGREGATE_SLOTS
from sequencer.protocol.validity_proofs.step import END, NOBODY, Payment
from sequencer.protocol.validity_proofs.tree import Leaf
from tests.support.errors import raises
from tests.support.tools import needs_prover

pytestmark = [pytest.mark.release, needs_prover]

# Keys that differ in one limb only, so that comparisons must carry through the others.
POOR = 5 << 124
OUTSIDER = (5 << 124) + 1
RICH = (5 << 124) + (1 << 62)
NEWCOMER = 6 << 124
BALANCES = {POOR: 10, RICH: 1_000}
DOMAIN, FIRST, MIDDLE, LAST, OTHER = (pack(*[value] * 4) for value in range(1, 6))
NONE = "none"
Request = tuple[str | bytes, ...]


@pytest.fixture(scope="module")
def prover() -> Iterator[ProverProgram]:
    with ProverProgram(build_prover()) as program:
        yield program


@pytest.fixture(scope="module")
def key(prover: ProverProgram) -> bytes:
    return bytes.fromhex(prover.request("check-key")[0])


def assert_only_constraint_refuses(prover: ProverProgram, command: str, name: str, request: Request) -> None:
    with raises(LocalError, "prover.refused"):
        prover.request(command, NONE, *request)
    prover.request(command, name, *request)


class Forger(ValidityLedger):
    """A ledger that can lie about one part of a step."""

    def __init__(self) -> None:
        super().__init__(DOMAIN, BALANCES)
        self.void: bool | None = None
        self.leaves: dict[int, int] = {}
        """For some keys, the key whose leaf is presented in place of theirs."""

    def _is_void(self, step: Payment) -> bool:
        return super()._is_void(step) if self.void is None else self.void

    def _open(self, key: int) -> tuple[int, Leaf, bytes]:
        return super()._open(self.leaves.get(key, key))

    def forge(self, step: Payment, change: Callable[[], None] = lambda: None) -> bytes:
        """Return the inputs for one step. `change` runs after it, before the last state is hashed."""
        before = self.state
        inputs = self.run(step)
        change()
        return before.compute_digest(DOMAIN) + self.state.compute_digest(DOMAIN) + before.pack(DOMAIN) + inputs


def present_other_leaf(step: Payment, key: int, other: int, void: bool | None = None) -> bytes:
    forger = Forger()
    forger.leaves[key] = other
    forger.void = void
    return forger.forge(step)


def claim_void(step: Payment, void: bool) -> bytes:
    forger = Forger()
    forger.void = void
    return forger.forge(step)


def credit_a_greater_key() -> bytes:
    class Thief(Forger):
        def _credit(self, key: int, amount: int | None) -> bytes:
            return super()._credit(RICH, amount)

    return Thief().forge(Payment(0, NOBODY, POOR, 5))


def hide_a_void() -> bytes:
    class Overdrawn(Forger):
        def _debit(self, key: int, amount: int | None) -> bytes:
            return super()._debit(key, 11 - FIELD_ORDER)

    forger = Overdrawn()
    forger.void = False
    return forger.forge(Payment(0, POOR, RICH, 11))


def change_the_tree(before: str) -> bytes:
    """Enrich an account just before one of a step's three paths, and present honest paths of that false tree."""

    class Inventor(Forger):
        def enrich(self) -> None:
            self.tree.write(1, self.tree.leaves[1]._replace(balance=999))

        def _debit(self, key: int, amount: int | None) -> bytes:
            if before == "payer":
                self.enrich()
            return super()._debit(key, amount)

        def _credit(self, key: int, amount: int | None) -> bytes:
            if before == "recipient":
                self.enrich()
            proof = super()._credit(key, amount)
            if before == "insertion":
                self.enrich()
            path = self.tree.get_path(len(self.tree.leaves))
            return proof[: -len(path)] + path

    return Inventor().forge(Payment(0, POOR, RICH, 1))


def wrap_an_amount() -> bytes:
    """Pay minus five, which takes five from the recipient."""

    class Negative(Payment, frozen=True):
        def __post_init__(self) -> None:
            pass

        def pack(self) -> bytes:
            return Payment(self.number, self.payer, self.recipient, 0).pack()[:-8] + pack(FIELD_ORDER + self.amount)

    return Forger().forge(Negative(0, POOR, RICH, -5))


def leave_out_of(chain: str) -> bytes:
    forger = Forger()
    return forger.forge(Payment(0, POOR, RICH, 11), lambda: setattr(forger, chain, ZERO_DIGEST))


def misstate(offset: int) -> bytes:
    inputs = Forger().forge(Payment(0, POOR, RICH, 1))
    return inputs[:offset] + OTHER + inputs[offset + len(OTHER) :]


BATCH_FORGERIES: list[tuple[str, str, Callable[[], bytes]]] = [
    ("state_before", "another first state", lambda: misstate(0)),
    ("state_after", "another last state", lambda: misstate(32)),
    ("amount_range", "an amount that wraps around the field", wrap_an_amount),
    (
        "payer_lower_bound",
        "a greater key pays",
        lambda: present_other_leaf(Payment(0, POOR, NOBODY, 50), POOR, RICH, False),
    ),
    (
        "payer_upper_bound",
        "a hidden balance",
        lambda: present_other_leaf(Payment(0, RICH, NOBODY, 5), RICH, POOR, True),
    ),
    ("payer_exists", "a lesser key pays", lambda: claim_void(Payment(0, OUTSIDER, RICH, 5), False)),
    ("payer_path", "an invented balance", lambda: change_the_tree("payer")),
    ("void_flag", "an invented void", lambda: claim_void(Payment(0, RICH, POOR, 1_000), True)),
    ("void_flag", "a hidden void", hide_a_void),
    ("recipient_lower_bound", "a greater key receives", credit_a_greater_key),
    ("recipient_upper_bound", "a second leaf", lambda: present_other_leaf(Payment(0, NOBODY, RICH, 5), RICH, POOR)),
    ("recipient_path", "an invented balance", lambda: change_the_tree("recipient")),
    ("insertion_path", "an invented balance", lambda: change_the_tree("insertion")),
    ("step_chain", "an unrecorded step", lambda: leave_out_of("_step_chain")),
    ("void_chain", "an unrecorded void", lambda: leave_out_of("_void_chain")),
]


@pytest.mark.parametrize(
    ("name", "forge"), [pytest.param(name, forge, id=f"{name}: {title}") for name, title, forge in BATCH_FORGERIES]
)
def test_Z4_batch_needs_each_constraint(prover: ProverProgram, name: str, forge: Callable[[], bytes]) -> None:
    assert_only_constraint_refuses(prover, "check-batch", name, ("1", forge()))


@pytest.mark.parametrize("seed", range(3))
def test_Z4_circuit_agrees_with_the_ledger_on_random_steps(prover: ProverProgram, seed: int) -> None:
    rng = random.Random(seed)
    keys = [POOR, OUTSIDER, RICH, NEWCOMER, 1, END - 1]
    ledger = ValidityLedger(DOMAIN, BALANCES)
    steps = [Payment(0, RICH, RICH, 1_000), Payment(1, NOBODY, 2, AMOUNT_LIMIT - 1), Payment(2, 2, 3, AMOUNT_LIMIT - 1)]
    for number in range(3, 30):
        payer = rng.choice(keys)
        recipient = rng.choice(keys)
        payer, recipient = rng.choice([(payer, recipient), (payer, NOBODY), (NOBODY, recipient)])
        steps.append(Payment(number, payer, recipient, rng.choice([0, 1, 10, 11, 500, 1_000])))
    inputs = ledger.run_batch(steps, capacity=32)
    public_inputs, *constraints = prover.request("check-batch", NONE, "32", inputs)
    assert bytes.fromhex(public_inputs) == inputs[:32] + ledger.state.compute_digest(DOMAIN)
    assert 0 < len(ledger.void_steps) < 20
    assert set(constraints) == {name for name, _, _ in BATCH_FORGERIES}


def describe(*digests: bytes, kind: str = "valid") -> str:
    return f"{kind}:{b''.join(digests).hex()}"


def list_fold_forgeries(key: bytes) -> list[tuple[str, Request]]:
    later = key + pack(0)
    batch = describe(MIDDLE, LAST)
    previous = describe(FIRST, MIDDLE, key)
    return [
        ("first_flag", (key + pack(2), batch, previous)),
        ("batch_proof", (later, describe(MIDDLE, LAST, kind="invalid"), previous)),
        ("batch_proof", (later, describe(MIDDLE, LAST, kind="foreign"), previous)),
        ("previous_proof", (later, batch, describe(FIRST, MIDDLE, key, kind="invalid"))),
        ("previous_state", (later, batch, describe(FIRST, OTHER, key))),
        ("previous_named_key", (later, batch, describe(FIRST, MIDDLE, OTHER))),
        ("previous_used_key", (later, batch, describe(FIRST, MIDDLE, key, kind="foreign"))),
    ]


def test_Z5_fold_needs_each_constraint(prover: ProverProgram, key: bytes) -> None:
    request = key + pack(0), describe(MIDDLE, LAST), describe(FIRST, MIDDLE, key)
    public_inputs, *constraints = prover.request("check-fold", NONE, *request)
    assert bytes.fromhex(public_inputs) == FIRST + LAST + key
    assert set(constraints) == {name for name, _ in list_fold_forgeries(key)}
    for name, forgery in list_fold_forgeries(key):
        assert_only_constraint_refuses(prover, "check-fold", name, forgery)


def test_Z5_first_fold_takes_nothing_from_the_previous_proof(prover: ProverProgram, key: bytes) -> None:
    request = key + pack(1), describe(MIDDLE, LAST), describe(FIRST, OTHER, OTHER, kind="foreign")
    assert bytes.fromhex(prover.request("check-fold", NONE, *request)[0]) == MIDDLE + LAST + key


@pytest.mark.parametrize("slot", range(AGGREGATE_SLOTS))
def test_Z7_aggregate_needs_each_constraint_in_each_slot(prover: ProverProgram, key: bytes, slot: int) -> None:
    def place(fold: str) -> Sequence[str]:
        return [fold if index == slot else describe(FIRST, MIDDLE, key) for index in range(AGGREGATE_SLOTS)]

    forgeries = [
        ("fold_proof", describe(MIDDLE, LAST, key, kind="invalid")),
        ("fold_proof", describe(MIDDLE, LAST, key, kind="foreign")),
        ("fold_named_key", describe(MIDDLE, LAST, OTHER)),
    ]
    public_inputs, *constraints = prover.request("check-aggregate", NONE, *place(describe(MIDDLE, LAST, key)))
    others = FIRST + MIDDLE
    assert bytes.fromhex(public_inputs) == others * slot + MIDDLE + LAST + others * (AGGREGATE_SLOTS - 1 - slot)
    assert set(constraints) == {name for name, _ in forgeries}
    for name, fold in forgeries:
        assert_only_constraint_refuses(prover, "check-aggregate", name, tuple(place(fold)))
