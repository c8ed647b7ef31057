"""A replay from the parent's state and the recorded inputs gives the block that was sealed."""

from dataclasses import replace
from functools import partial

import pytest

from sequencer.execution.engine import evm_history
from sequencer.execution.engine.capture import capture_states
from sequencer.execution.engine.evm_history import EvmHistory
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.ethereum.block_inputs import BlockInputs, Linkage
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.l1_messages import L1_MESSAGES_ADDRESS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.state import list_account_entries, read_head
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.extensions.inbox import Deposit
from sequencer.sdk.abi import encode_call
from sequencer.testing.devnet.accounts import make_evm_state
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import Environment, run_to_end
from sequencer.vm.extensions.ethereum.replay import HeightReplay, ReplayedChain
from sequencer.vm.extensions.ethereum.vm import EvmVM
from sequencer.vm.interface import BlockContext
from tests.support.core.claims import ClaimsHarness
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B, ROLLUPS, EvmHarness, encode_plain, make_evm_genesis
from tests.support.core.inbox import L1_SENDER, add_l1, certify_range, make_l1_message, make_next_range
from tests.support.tools import needs_engine

pytestmark = needs_engine

PROBE = (0xC0DE).to_bytes(20)
REVERTER = (0xDEAD).to_bytes(20)
CONTRACTS = {PROBE: bytes.fromhex("475f55"), REVERTER: bytes.fromhex("5f5ffd")}
"""The probe stores its own balance, so that its gas depends on deposits and on its earlier calls."""
ROLLUP = ROLLUPS[CHAIN_A]


def start_chain() -> tuple[ClaimsHarness, EvmHarness]:
    """Return a chain with an L1 on which Alice has ether, and her wallet."""
    state = make_evm_state(has_public_keys=False)
    for address, code in CONTRACTS.items():
        state.update(list_account_entries(address, code=code))
    base = add_l1(make_evm_genesis())
    entries = tuple(sorted(state.items()))
    rollups = tuple(replace(each, state=entries) if each.is_embedded_evm else each for each in base.rollups)
    genesis = replace(base, rollups=rollups)
    chain = ClaimsHarness(genesis)
    wallet = EvmHarness(genesis)
    chain.enter(*(Deposit(L1_SENDER, rollup, ALICE.rjust(32, b"\0"), 10**9) for rollup in ROLLUPS.values()))
    return chain, wallet


@pytest.fixture(scope="module")
def chain() -> ClaimsHarness:
    """Return a chain whose latest block on evm-a needs deposits, messages and aborts, but no other chain."""
    chain, wallet = start_chain()

    def pass_message() -> list[Transaction]:
        send = encode_call("send(uint256,address,bytes32,bytes)", CHAIN_A, ALICE, bytes(32), b"hello")
        take = encode_call("take(uint256,address,bytes32)", CHAIN_B, ALICE, bytes(32))
        return [wallet.make(CHAIN_B, to=MAILBOX_ADDRESS, data=send), wallet.make(to=MAILBOX_ADDRESS, data=take)]

    deposit = Deposit(L1_SENDER, ROLLUP, PROBE.rjust(32, b"\0"), 5)
    results = chain.run_bytes(
        encode_plain(wallet.make(to=PROBE)),
        certify_range(chain.genesis, make_next_range(chain.engine, deposit)),
        wallet.encode_bundle(
            wallet.make(to=PROBE), wallet.make(to=PROBE), wallet.make(CHAIN_B, to=REVERTER), wallet.make(to=PROBE)
        ),
        wallet.encode_bundle(wallet.make(to=PROBE), *pass_message(), wallet.make(to=REVERTER)),
        wallet.encode_bundle(*pass_message()),
        encode_plain(wallet.make(to=REVERTER)),
        encode_plain(wallet.make(to=PROBE)),
    )
    assert [result == "COMMIT" for result in results] == [True, True, True, False, False, True, False, True]
    return chain


def replay(chain: ClaimsHarness, *rollups: int, **changes: object) -> tuple[list[EvmBlock], list[bool]]:
    """Return the blocks that a replay of the latest height seals, and which of the transactions ran."""
    parts = []
    has_run = []
    for block in (each for each in chain.blocks[-1].evm_blocks if each.rollup in rollups):
        history = chain.engine.state.evm_histories.by_rollup[block.rollup]
        rollup = chain.genesis.get_rollup(block.rollup)
        state = history.get(block.header.number - 1)
        inputs = history.get_inputs(block.header.number)
        assert state is not None
        assert inputs is not None
        vm = EvmVM(rollup, chain.genesis.parameters, Engine(), state)
        environment = Environment.from_header(rollup.chain_id, block.header)
        parts.append(ReplayedChain(vm, environment, block.transactions, replace(inputs, **changes)))  # type: ignore[arg-type]
    run = HeightReplay(parts)
    while run.next_leg is not None:
        has_run.append(run_to_end(run.run_next()) is not None)
    for vm, environment, transactions, _ in parts:
        for included in transactions:
            run_to_end(vm.include(included))
        vm.end_block(BlockContext(0, 1_000 * environment.timestamp))
    return [part.vm.sealed[0] for part in parts], has_run


def test_replay_reproduces_a_block_with_deposits_messages_and_aborts(chain: ClaimsHarness) -> None:
    replayed, has_run = replay(chain, ROLLUP)
    assert replayed == [chain.blocks[-1].evm_blocks[0]]
    assert has_run == [True] * 3 + [False] + [True] * 6


@pytest.mark.parametrize("missing", ["messages", "aborted"])
def test_replay_without_one_kind_of_input_notices_the_wrong_gas(chain: ClaimsHarness, missing: str) -> None:
    with pytest.raises(InvariantViolation, match="replays with"):
        replay(chain, ROLLUP, **{missing: {}})


def test_replay_reproduces_chains_whose_calls_deposits_and_aborts_interleave() -> None:
    chain, wallet = start_chain()
    remote = partial(
        wallet.make, CHAIN_B, to=CALLS_ADDRESS, data=encode_call("call(uint256,address,bytes)", CHAIN_A, PROBE, b"")
    )
    deposit = Deposit(L1_SENDER, ROLLUP, PROBE.rjust(32, b"\0"), 5)
    results = chain.run_bytes(
        encode_plain(remote()),
        certify_range(chain.genesis, make_next_range(chain.engine, deposit)),
        wallet.encode_bundle(remote(), wallet.make(to=PROBE), wallet.make(to=REVERTER)),
        encode_plain(remote()),
        encode_plain(wallet.make(to=PROBE)),
    )
    assert [result == "COMMIT" for result in results] == [True, True, True, False, True, True]
    assert replay(chain, *ROLLUPS.values())[0] == list(chain.blocks[-1].evm_blocks)
    with pytest.raises(InvariantViolation, match="replays with"):
        replay(chain, ROLLUP)

    inputs = capture_states(chain.engine.state).evm_inputs[ROLLUP]
    assert inputs is not None
    assert inputs.linkage == Linkage(chain.engine.state.height, chain.engine.state.time_ms, frozenset(ROLLUPS))
    assert BlockInputs.from_bytes(inputs.to_bytes()) == inputs


def test_B11_replay_stores_an_l1_message_between_the_same_transactions() -> None:
    chain, wallet = start_chain()
    entries = make_next_range(chain.engine, make_l1_message(ROLLUP, ALICE, bytes(32)))
    data = encode_call("consume(uint64,address,bytes32)", entries.first_index, L1_SENDER, bytes(32))
    early, timely, repeated = (encode_plain(wallet.make(to=L1_MESSAGES_ADDRESS, data=data)) for _ in range(3))
    results = chain.run_bytes(early, certify_range(chain.genesis, entries), timely, repeated)
    assert [result == "COMMIT" for result in results[-2:]] == [True, False]

    inputs = capture_states(chain.engine.state).evm_inputs[ROLLUP]
    assert inputs is not None
    replayed, _ = replay(chain, ROLLUP, deposits=BlockInputs.from_bytes(inputs.to_bytes()).deposits)
    assert replayed == [chain.blocks[-1].evm_blocks[0]]


def test_inputs_count_towards_the_size_of_the_history_and_leave_with_the_parent_state() -> None:
    state = EvmHarness().engine.state.latest.get_state(ROLLUP)
    history = EvmHistory(state, 0)
    large = BlockInputs(messages={BOB: {BOB: (0, bytes(evm_history.MAX_BYTES // 10))}})
    for height in range(2, 42, 2):
        history.append(state, large, height)

    assert history.numbers == range(11, 21)
    assert [history.get_inputs(number) for number in (11, 12, 20, 21)] == [None, large, large, None]
    assert [history.get_height(number) for number in (10, 11, 20, 21)] == [None, 22, 40, None]
    assert [history.get_at(height) for height in (21, 22, 99)] == [None, state, state]


def test_restored_history_does_not_take_the_height_of_its_snapshot_for_that_of_its_block() -> None:
    state = EvmHarness().engine.state.latest.get_state(ROLLUP)
    history = EvmHistory(state, 7, is_restored=True)
    assert (history.get_height(0), history.get_at(6), history.get_at(7)) == (None, None, state)


def test_empty_blocks_evict_no_state_and_have_the_states_that_execution_produced(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(evm_history, "MAX_BLOCKS", 4)
    monkeypatch.setattr(evm_history, "PROOF_MS", 0)
    monkeypatch.setattr(evm_history, "MAX_EMPTY_RUN", 280)
    harness = EvmHarness()
    harness.run(encode_plain(harness.make()))
    history = harness.engine.state.evm_histories.by_rollup[ROLLUP]
    roots = {}
    for _ in range(300):
        harness.run(step_ms=2_000)
        roots[history.numbers[-1]] = harness.engine.state.latest.get_state(ROLLUP).root

    assert history.numbers == range(302)
    for number in (2, 3, 257, 258, 281, 282, 283, 301):
        state = history.get(number)
        assert state is not None
        assert (state.root, history.get_header(number)) == (roots[number], read_head(state))
        assert read_head(history.get_at(history.get_height(number) or 0) or {}).number == number
    monkeypatch.setattr(evm_history, "MAX_BYTES", 0)
    harness.run(step_ms=2_000)
    assert history.numbers == range(282, 303)


def test_inputs_survive_their_encoding(chain: ClaimsHarness) -> None:
    history = chain.engine.state.evm_histories.by_rollup[ROLLUP]
    inputs = history.get_inputs(history.numbers[-1])
    assert inputs is not None
    assert all((inputs.deposits, inputs.messages, inputs.aborted, inputs.steps))
    assert inputs.linkage is None
    assert BlockInputs.from_bytes(inputs.to_bytes()) == inputs
