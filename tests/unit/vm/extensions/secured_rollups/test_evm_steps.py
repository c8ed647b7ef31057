"""Steps of an EVM rollup have the same result on their witnesses, and no hostile state harms a validator (W9, W14)."""

from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from random import Random
from typing import Any

import pytest

from scripts.support.hostile_programs import GAS, HELPER, PROGRAMS, TARGET, call, op, repeat, store
from sequencer.protocol.chain.kinds import Security
from sequencer.protocol.errors import InvariantViolation, LocalError
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.base_fee import compute_next_base_fee
from sequencer.protocol.ethereum.block import DEFAULT_COINBASE, Header
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.extensions.secured_bundle import compute_budgeted_gas
from sequencer.protocol.items.extensions.steps import (
    L1_DESTINATION,
    MAX_WITNESS_BYTES,
    MIN_WITHDRAWAL_GWEI,
    Applied,
    Step,
    StepResult,
    Void,
)
from sequencer.protocol.items.extensions.wrapper import make_legs
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import StateValue
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import Writes
from sequencer.protocol.state.witness import measure_witness
from sequencer.sdk.abi import encode_call
from sequencer.testing.devnet.accounts import make_evm_state
from sequencer.vm.builtin.assets import verify_genesis_assets
from sequencer.vm.extensions.ethereum import engine
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import Environment, run_to_end
from sequencer.vm.extensions.ethereum.replay import HeightReplay, ReplayedChain
from sequencer.vm.extensions.ethereum.vm import EvmVM
from sequencer.vm.extensions.secured_rollups import make_witness, replay_step
from tests.support.core.secured_rollup import CHAIN_ID, RESERVE, SECURED, SENDER, SIGNER
from tests.support.core.steps import CheckedEvm
from tests.support.tools import needs_engine, needs_node

pytestmark = needs_engine
CONTRACT = TARGET.to_bytes(20)
OTHER_CONTRACT = HELPER.to_bytes(20)
PAYEE = b"\xcc" * 20
GWEI = 10**9
AMOUNT = MIN_WITHDRAWAL_GWEI * GWEI
COUNTER = op("SSTORE", 0, op("ADD", op("SLOAD", 0), 1)) + op("SSTORE", 1, op("BLOCKHASH", 0)) + call(HELPER)
"""Reads every kind of key."""
CONTRACTS = {CONTRACT: COUNTER, OTHER_CONTRACT: op("SSTORE", 0, 0).ljust(3_000, b"\0")}
CODE_KEY = f"c/{keccak(COUNTER).hex()}/0"
ACCOUNT_KEY = layout.make_account_key(CONTRACT)
SLOT_KEY = layout.make_storage_key(CONTRACT, 0)


def make_wrapper(evm: CheckedEvm, *transactions: Transaction, valid_until: int = 2**40) -> Step:
    return evm.make_step(*make_legs(transactions, {}, SIGNER, valid_until, evm.genesis.item_rules))


def replay_hostile(evm: CheckedEvm, step: Step, writes: Writes) -> StepResult | None:
    """Replay a step from a false root, whose state differs by these writes."""
    state = evm.state.update(writes)
    return evm.replay(step, make_witness(evm.vm, state, step), state)


def run_unmetered(evm: CheckedEvm, writes: Writes) -> Journal:
    """Call the contract as an embedded rollup would, with the engine's code cache."""
    journal = Journal(evm.state.update(writes))
    run_to_end(Engine().execute(journal, Environment(CHAIN_ID, 1, 1, 10**7), evm.sign(CONTRACT), {}))
    return journal


@pytest.fixture
def evm() -> CheckedEvm:
    return CheckedEvm(CONTRACTS, accounts=300)


@needs_node
def test_W9_deployments_swaps_and_deletions_give_the_roots_of_the_full_tree() -> None:
    evm = CheckedEvm(accounts=1_000)
    exchange = evm.deploy_exchange()
    evm.check_every_node_is_needed(evm.make_call(exchange.router, exchange.encode_swap()))
    evm.transact(exchange.router, exchange.encode_swap())
    applied = evm.transact(exchange.tokens[0], encode_call("transfer(address,uint256)", PAYEE, RESERVE - 10**18))
    assert [key[:2] for key in applied.undo if evm.state.get(key) is None] == ["s/"]


def test_W9d_reverted_plain_transaction_gets_a_block_and_an_invalid_one_is_void() -> None:
    evm = CheckedEvm({CONTRACT: op("REVERT", 0, 0)})
    step = evm.make_call(CONTRACT)
    assert evm.get_reason(step) is None
    assert [each.block.transactions[0].is_success for each in evm.vm.journal.sealed] == [False]
    for invalid in (step, evm.make_call(PAYEE, value=2**200), evm.make_call(PAYEE, max_fee_per_gas=1)):
        evm.check_every_node_is_needed(invalid)
        assert evm.get_reason(invalid) == "INVALID_TRANSACTION@legs[0]"


def test_W9d_legs_of_a_wrapper_share_a_block_or_are_void_together(evm: CheckedEvm) -> None:
    first = evm.sign(CONTRACT, gas=200_000)
    second = evm.sign(CONTRACT, gas=200_000, nonce=1)
    assert evm.get_reason(make_wrapper(evm, first, evm.sign(CONTRACT, gas=22_000, nonce=1))) == "HALT@legs[1]"
    assert evm.get_reason(make_wrapper(evm, first, second, valid_until=1)) == "OUTSIDE_TIMES@legs[0].conditions[0]"
    assert evm.get_reason(make_wrapper(evm, first, second)) is None
    ((block, state, *_),) = evm.vm.journal.sealed
    assert (len(block.transactions), dict(state.get_entries())[SLOT_KEY]) == (2, b"\2")
    evm.vm.journal.revert(0)
    assert (evm.vm.journal.sealed, evm.state.get(SLOT_KEY)) == ([], None)


def test_W9e_call_of_the_withdrawals_contract_is_an_transfer(evm: CheckedEvm) -> None:
    step = evm.make_call(WITHDRAWALS_ADDRESS, encode_call("withdraw(address)", PAYEE), value=AMOUNT)
    parties = bytes(12) + SENDER, bytes(12) + PAYEE
    expected = Transfer(SECURED, L1_DESTINATION, "eth", *parties, MIN_WITHDRAWAL_GWEI, step.item_id, 0, 0)
    assert evm.get_transfer(step) == expected
    legs = [evm.sign(WITHDRAWALS_ADDRESS, value=AMOUNT, gas=100_000, nonce=nonce) for nonce in (1, 2)]
    assert evm.get_reason(make_wrapper(evm, *legs)) == "TOO_MANY_TRANSFERS@legs[1]"


def test_W9e_withdrawal_that_is_reverted_imitated_or_without_an_l1_is_no_transfer() -> None:
    data = encode_call("withdraw(address)", PAYEE)
    withdraw = store(int.from_bytes(data[:32]), int.from_bytes(data[32:]) << 224)
    withdraw += op("CALL", GAS, int.from_bytes(WITHDRAWALS_ADDRESS), AMOUNT, 0, len(data), 0, 0)
    topic = int.from_bytes(keccak(b"Withdrawal(address,address,uint256)"))
    imitate = store(AMOUNT) + op("LOG4", 0, 32, topic, 1, 1)[:-1] + b"\xa3"
    for code, has_l1, is_transfer in (
        (withdraw, True, True),
        (withdraw + op("REVERT", 0, 0), True, False),
        (imitate, True, False),
        (withdraw, False, False),
    ):
        evm = CheckedEvm({CONTRACT: code}, has_l1=has_l1)
        assert (evm.get_transfer(evm.make_call(CONTRACT, value=AMOUNT)) is not None) == is_transfer
    evm = CheckedEvm({CONTRACT: 2 * withdraw})
    assert evm.get_reason(evm.make_call(CONTRACT, value=2 * AMOUNT)) == "TOO_MANY_TRANSFERS@legs[0]"


def test_W14_deposit_gets_a_block_at_its_parents_time_that_a_tracer_can_replay(evm: CheckedEvm) -> None:
    evm.transact(PAYEE)
    before = evm.state
    evm.vm.credit(message := Transfer(0, SECURED, "eth", SIGNER, bytes(12) + PAYEE, 7, SIGNER, 0, 0))
    parent = layout.read_head(before)
    block, state, inputs, _ = evm.vm.journal.sealed[-1]
    assert (block.header.parent_hash, block.header.timestamp, block.transactions) == (parent.hash, parent.timestamp, ())
    vm = EvmVM(evm.genesis.rollups[0], evm.genesis.parameters, Engine(), before)
    HeightReplay([ReplayedChain(vm, Environment.from_header(CHAIN_ID, block.header), (), inputs)])
    assert layout.read_account(state, PAYEE).balance == layout.read_account(vm.state, PAYEE).balance == 7 * GWEI
    assert evm.get_reason(Step(None, message)) is None
    for wrong in (replace(message, asset="USD"), replace(message, source=2), replace(message, to=SIGNER)):
        assert evm.get_reason(Step(None, wrong)) == "VM_ERROR@legs[0]"


def test_W14_secured_rollup_must_start_without_ether_if_there_is_an_l1(evm: CheckedEvm) -> None:
    def verify(has_ether: bool, **fields: Any) -> None:
        rollup = replace(evm.genesis.rollups[0], state=tuple(sorted(make_evm_state(has_ether).items())), **fields)
        verify_genesis_assets(replace(evm.genesis, rollups=(rollup,)))

    verify(False)
    verify(True, security=Security.ATTESTED)
    with pytest.raises(LocalError, match=r"genesis\.rollups\.secured"):
        verify(True)


def test_W9c_step_that_reads_too_much_is_void_and_its_witness_proves_it() -> None:
    evm = CheckedEvm({CONTRACT: repeat(op("POP", op("SLOAD", GAS)))}, accounts=5_000)
    witness = make_witness(evm.vm, evm.state, step := evm.make_call(CONTRACT))
    assert measure_witness(witness[:-1]) <= MAX_WITNESS_BYTES < measure_witness(witness)
    assert evm.replay(step, witness[:-1]) is None
    assert evm.get_reason(step) == "WITNESS_LIMIT@legs[0]"


def test_W9_replay_pauses_between_slices_and_can_be_abandoned() -> None:
    evm = CheckedEvm(PROGRAMS["jumps"].contracts)
    witness = make_witness(evm.vm, evm.state, step := evm.make_call(CONTRACT, gas=3_000_000))
    assert len(list(replay_step(evm.vm, evm.state.root, witness, step))) > 25
    replay = replay_step(evm.vm, evm.state.root, witness, step)
    for _ in range(10):
        next(replay)
    replay.close()
    assert evm.get_reason(step) is None


def test_W9c_warm_code_cache_changes_neither_a_witness_nor_a_result(evm: CheckedEvm) -> None:
    step = evm.make_call(CONTRACT)
    false_code = {CODE_KEY: op("SSTORE", 0, 99)}

    def observe(is_warm: bool) -> tuple[Sequence[bytes], StepResult | None]:
        if is_warm:
            run_unmetered(evm, {})
        return make_witness(evm.vm, evm.state, step), replay_hostile(evm, step, false_code)

    with ThreadPoolExecutor(1) as pool:  # A new thread has an empty cache.
        cold, warm = pool.map(observe, (False, True))
    assert cold == warm
    assert any(CODE_KEY.encode() in node for node in warm[0])


def test_W9_false_code_in_a_replay_does_not_reach_later_runs(evm: CheckedEvm) -> None:
    def run() -> None:
        assert isinstance(replay_hostile(evm, evm.make_call(CONTRACT), {CODE_KEY: op("SSTORE", 0, 99)}), Applied)
        assert run_unmetered(evm, {}).get(SLOT_KEY) == b"\1"
        evm.transact(CONTRACT)
        assert evm.state.get(SLOT_KEY) == b"\1"

    with ThreadPoolExecutor(1) as pool:
        pool.submit(run).result()


def test_W9c_code_that_many_accounts_share_is_read_once(monkeypatch: pytest.MonkeyPatch) -> None:
    clones = {(HELPER + number).to_bytes(20): bytes(200_000) for number in range(20)}
    evm = CheckedEvm({CONTRACT: b"".join(call(int.from_bytes(address)) for address in clones), **clones})
    reads = list[bytes]()
    read_code = layout.read_code

    def record(state: layout.State, code_hash: bytes) -> bytes:
        reads.append(code_hash)
        return read_code(state, code_hash)

    monkeypatch.setattr(layout, "read_code", record)
    assert evm.vm.apply(evm.make_call(CONTRACT)).failure is None
    assert reads.count(keccak(bytes(200_000))) == 1


@pytest.mark.parametrize(
    ("key", "size"), [(ACCOUNT_KEY, 1), (ACCOUNT_KEY, 9), (ACCOUNT_KEY, 73), (SLOT_KEY, 33), ("h/0", 33)]
)
def test_W9f_malformed_value_is_an_ordinary_error_in_the_engine_and_voids_a_step(
    evm: CheckedEvm, key: str, size: int
) -> None:
    with pytest.raises(InvariantViolation):
        run_unmetered(evm, {key: b"\1" * size})
    step = evm.make_call(CONTRACT)
    assert replay_hostile(evm, step, {key: b"\1" * size}) == Void(step.item_id)


def test_W9f_panic_in_the_engine_makes_the_step_void(evm: CheckedEvm, monkeypatch: pytest.MonkeyPatch) -> None:
    def panic(*_: object) -> None:
        raise BaseException("PyO3 derives its PanicException from this class")

    monkeypatch.setattr(engine, "_apply_change", panic)
    assert evm.get_reason(evm.make_call(CONTRACT)) == "VM_ERROR@legs[0]"


def test_W9f_excess_of_a_hostile_parent_is_bounded() -> None:
    parents = [Header(number=1, extra_data=b"\xff" * size) for size in (5, 400)]
    (fee,) = {compute_next_base_fee(parent, Parameters()) for parent in parents}
    assert fee < 2**63


def draw_bytes(random: Random, size: int) -> bytes:
    return random.choice((random.randbytes(size), b"\xff" * size, bytes(size)))


def draw_value(random: Random, key: str, value: StateValue | None) -> StateValue | None:
    """Return anything at all, or more often something that passes the check of the key's layout."""
    if random.random() < 0.2:
        return random.choice((None, 1, 2**64 - 1, draw_bytes(random, random.choice((1, 8, 33, 71, 73, 1_024)))))
    old = value if isinstance(value, bytes) else layout.EvmAccount(1).to_bytes()
    if key == layout.HEAD_KEY:
        fields: list[Any] = list(Header.from_bytes(old))
        fields[random.randrange(len(fields))] = random.choice((0, 2**63 - 1, 2**64, 2**800, b"\xff" * 300, [], [[]]))
        fields[Header._fields.index("number")] = random.choice((0, 1, 1, 2**63 - 1))
        return rlp.encode(fields)
    if key.startswith("a/"):
        start, end = random.choice(((0, 8), (8, 40), (40, 72)))
        return old[:start] + draw_bytes(random, end - start) + old[end:]
    if key.startswith("c/"):
        delegations = [b"\xef\1\0" + address for address in (CONTRACT, SENDER, b"", (1).to_bytes(20))]
        return random.choice((*delegations, b"\xef\0", b"\x7f", op("SELFDESTRUCT", 0), random.randbytes(60)))
    return draw_bytes(random, random.randint(1, 32))


def test_W9_hostile_states_give_one_result_on_executors_and_validators() -> None:
    evm = CheckedEvm(CONTRACTS)
    random = Random(0)
    kinds = Counter[type]()
    deposit = Step(None, Transfer(0, SECURED, "eth", SIGNER, bytes(12) + SENDER, 2**64 - 1, SIGNER, 0, 0))
    calls = [evm.make_call(to, value=AMOUNT, gas=200_000, max_priority_fee_per_gas=1) for to in (CONTRACT, b"")]
    steps = [deposit, *calls, evm.make_call(WITHDRAWALS_ADDRESS, value=AMOUNT, gas=200_000)]
    addresses = SENDER, DEFAULT_COINBASE, WITHDRAWALS_ADDRESS, *CONTRACTS
    codes = [f"c/{layout.read_account(evm.state, each).code_hash.hex()}/0" for each in addresses]
    keys = [*map(layout.make_account_key, addresses), *codes, SLOT_KEY, "h/0", "h/1", *[layout.HEAD_KEY] * 3]
    for _ in range(2_000):
        changed = random.sample(keys, random.randint(1, 3))
        evm.vm.journal.apply_writes({key: draw_value(random, key, evm.state.get(key)) for key in changed})
        kinds[type(evm.apply(random.choice(steps)).result)] += 1
        evm.vm.journal.revert(0)
    assert min(kinds[Applied], kinds[Void]) > 200
    evm.transact(CONTRACT)
    assert evm.state.get(SLOT_KEY) == b"\1"


def test_W9b_mutated_witness_gives_no_result_or_the_true_one(evm: CheckedEvm) -> None:
    step = evm.make_call(CONTRACT)
    random = Random(0)
    refused = 0
    witness = make_witness(evm.vm, evm.state, step)
    true_result = evm.replay(step, witness)
    for _ in range(3_000):
        nodes = list(witness)
        index = random.randrange(len(witness))
        node = nodes[index]
        at = random.randrange(len(nodes[index]))
        flipped = node[:at] + bytes([node[at] ^ 1 << random.randrange(8)]) + node[at + 1 :]
        replacements = [flipped], [node[:at]], [node + b"\0"], [random.choice(witness)], [flipped, node], [node, node]
        nodes[index : index + 1] = random.choice(replacements)
        result = evm.replay(step, nodes)
        assert result == (true_result if node in nodes else None)
        refused += result is None
    assert 1_000 < refused < 3_000


def test_W4_cheapest_step_that_loads_a_whole_witness_takes_its_share_of_the_budget() -> None:
    """It needs as much CPU time as 160,000 gas of the slowest code. Attackers could otherwise outrun watchers."""
    large = {(0x1000 + number).to_bytes(20): Random(number).randbytes(24_000) for number in range(11)}
    reader = b"".join(b"\x61" + address[-2:] + b"\x3b\x50" for address in large)  # PUSH2, EXTCODESIZE and POP
    evm = CheckedEvm({**large, CONTRACT: reader}, accounts=5_000)

    def get_budgeted_gas(step: Step) -> int:
        assert step.bundle is not None
        return compute_budgeted_gas(step.bundle, evm.genesis.item_rules.secured_kinds)[SECURED]

    assert evm.get_reason(step := evm.make_call(CONTRACT, gas=50_000)) == "WITNESS_LIMIT@legs[0]"
    assert get_budgeted_gas(step) > 160_000
    assert get_budgeted_gas(evm.make_call(PAYEE, gas=21_000)) == 21_000
    assert get_budgeted_gas(evm.make_call(CONTRACT, gas=1_000_000)) == 1_160_000
