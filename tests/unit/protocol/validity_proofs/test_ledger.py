"""The steps, the tree and the ledger of a validity rollup."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sequencer.protocol.items.extensions.payments import AMOUNT_LIMIT
from sequencer.protocol.validity_proofs.ledger import BATCH_STEPS, ValidityLedger
from sequencer.protocol.validity_proofs.poseidon import FIELD_ORDER, hash_elements, is_canonical, pack
from sequencer.protocol.validity_proofs.step import END, NOBODY, NUMBER_LIMIT, Payment
from sequencer.protocol.validity_proofs.tree import BalanceTree

DOMAIN = pack(1, 2, 3, 4)
KEYS = st.sampled_from([NOBODY, 2, 3, 1 << 62, 1 << 124, END - 1])


def test_poseidon_matches_the_published_vector_of_plonky2() -> None:
    expected = 0x3C18A9786CB0B359, 0xC4055E3364A246C3, 0x7953DB0AB48808F4, 0xC71603F33A1144CA
    assert hash_elements(pack(*[0] * 8)) == pack(*expected)


@pytest.mark.parametrize("data", [b"\0", pack(FIELD_ORDER), pack(0, 2**64 - 1)])
def test_bytes_that_are_no_field_elements_are_not_hashed(data: bytes) -> None:
    assert not is_canonical(data)
    with pytest.raises(ValueError, match="canonical"):
        hash_elements(data)


@pytest.mark.parametrize(
    ("fields", "name"),
    [
        ((0, 2, 3, AMOUNT_LIMIT), "amount"),
        ((0, 2, 3, -1), "amount"),
        ((NUMBER_LIMIT, 2, 3, 1), "number"),
        ((0, END, 3, 1), "payer"),
        ((0, NOBODY, NOBODY, 1), "payer"),
    ],
)
def test_Z3_step_outside_the_range_of_the_circuit_cannot_exist(fields: tuple[int, ...], name: str) -> None:
    with pytest.raises(ValueError, match=name):
        Payment(*fields)


@given(st.lists(st.tuples(KEYS, KEYS, st.integers(1, 20)).filter(lambda each: any(each[:2])), max_size=20))
def test_Z4_ledger_agrees_with_a_table_of_balances_and_a_rebuilt_tree(payments: list[tuple[int, int, int]]) -> None:
    ledger = ValidityLedger(DOMAIN, {3: 25})
    balances = Counter({3: 25})
    void_steps = []
    for number, (payer, recipient, amount) in enumerate(payments):
        ledger.run(Payment(number, payer, recipient, amount))
        if payer and balances[payer] < amount:
            void_steps.append(number)
            continue
        balances.update({payer: -amount} if payer else {})
        balances.update({recipient: amount} if recipient else {})
    assert ledger.void_steps == void_steps
    assert (ledger.state.root, ledger.state.size) == (BalanceTree(balances).root, len(balances) + 1)


def test_Z4_batch_of_too_many_steps_changes_nothing() -> None:
    ledger = ValidityLedger(DOMAIN, {})
    with pytest.raises(ValueError, match="steps"):
        ledger.run_batch([Payment(0, NOBODY, 2, 1)] * (BATCH_STEPS + 1))
    assert ledger.state == ValidityLedger(DOMAIN, {}).state
