"""The margin contract and its client's calls in the execution engine."""

import random
from collections.abc import Sequence
from dataclasses import replace
from fractions import Fraction

import pytest

from examples.margin_market import LIQUIDATION_GAS, Market, Position
from sequencer.api.contracts import CREATE2_DEPLOYER, compute_create2_address, load_contract
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import make_storage_key, read_code
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call
from tests.support.core.client_calls import ClientHarness
from tests.support.core.contracts import COMMITTED
from tests.support.core.evm import CHAIN_A, CHAIN_B, ROLLUPS, make_evm_genesis

HOME = CHAIN_A
REMOTE = CHAIN_B
FOUR_REMOTES = (REMOTE, 903, 904, 905)
KEYS = [derive_key(index) for index in range(10)]
LENDER, ORACLE, BORROWER, OTHER = KEYS[:4]
UNIT = 10**18
SUPPLY = 2**120
MIN_DEBT = 100
MAX_AGE = 60
UNCOVERED = "Margin: insufficient collateral"
STALE = "Margin: stale price"
WRONG_CALLER = "MultiChain: wrong caller"
TOO_SMALL = "Margin: below the minimum loan"
OPEN = Position(1000, {REMOTE: 10, HOME: 5})
"""The position of the `loan` fixture, which has 150% cover at a price of 100."""
GENESIS = make_evm_genesis(evm_gas_per_second=10**9, evm_gas_burst=10**8)


def add_chains(genesis: Genesis, chains: Sequence[int]) -> Genesis:
    """Add a copy of the last EVM rollup for each chain id that the genesis lacks."""
    last = genesis.rollups[-1]
    copies = [
        replace(last, id=last.id + number, name=f"evm-{chain}", chain_id=chain)
        for number, chain in enumerate((chain for chain in chains if chain not in ROLLUPS), 1)
    ]
    return replace(genesis, rollups=(*genesis.rollups, *copies))


def find_slot(slot: int, *keys: bytes | int) -> int:
    """Return the storage slot of an entry in a Solidity mapping."""
    for key in keys:
        word = key.to_bytes(32) if isinstance(key, int) else key.rjust(32, b"\0")
        slot = int.from_bytes(keccak(word + slot.to_bytes(32)))
    return slot


class Chains(ClientHarness):
    """Chains with a market whose price is 100. The borrower holds all gold, and the lender all dollars."""

    def __init__(self, collateral_chains: Sequence[int] = (REMOTE, HOME)) -> None:
        super().__init__(add_chains(GENESIS, collateral_chains))
        legs = []
        tokens = []
        for chain, holder in ((HOME, LENDER), *((chain, BORROWER) for chain in collateral_chains)):
            arguments = encode_call("(string,string,address,uint256)", "", "", get_address(holder), SUPPLY)
            initcode = load_contract("Token").bytecode + arguments
            legs.append(Call(chain, CREATE2_DEPLOYER, bytes(32) + initcode, key=LENDER, gas=1_000_000))
            tokens.append(compute_create2_address(bytes(32), initcode))
        gold = dict(zip(collateral_chains, tokens[1:], strict=True))
        self.market = Market(get_address(LENDER), get_address(ORACLE), HOME, tokens[0], MIN_DEBT, MAX_AGE, gold)
        self.address = self.market.address
        assert self.send(legs + self.market.make_credit_limit(SUPPLY, key=LENDER)) == COMMITTED
        for leg in self.market.make_deployment(key=LENDER):
            assert self.send([leg], gas=3_000_000) == COMMITTED
        assert self.set_price(100 * UNIT) == COMMITTED

    def set_price(self, price: int) -> str:
        return self.send(self.market.make_price_update(price, self.time, key=ORACLE))

    def open(self, key: bytes, collateral: int, debt: int) -> str:
        pledge = self.market.make_pledge(REMOTE, collateral, key=BORROWER, account=get_address(key))
        return self.send(pledge + self.market.make_borrow(debt, key=key))

    def get_position(self, key: bytes = BORROWER) -> Position:
        account = get_address(key)
        debt = self.get_storage(HOME, self.address, find_slot(0, account)) >> 112 & 2**112 - 1
        pledged = {
            chain: self.get_storage(HOME, self.address, find_slot(1, account, chain))
            for chain in self.market.collateral_tokens
        }
        return Position(debt, pledged)

    def get_seized(self) -> dict[int, int]:
        return {
            chain: self.get_storage(HOME, self.address, find_slot(2, chain)) for chain in self.market.collateral_tokens
        }

    def get_gold(self, owner: bytes) -> dict[int, int]:
        tokens = self.market.collateral_tokens
        return {chain: self.get_storage(chain, token, find_slot(0, owner)) for chain, token in tokens.items()}


@pytest.fixture
def chains() -> Chains:
    return Chains()


@pytest.fixture
def loan(chains: Chains) -> Chains:
    assert chains.send(chains.market.make_pledge(HOME, 5, key=BORROWER)) == COMMITTED
    assert chains.open(BORROWER, 10, 1000) == COMMITTED
    return chains


def test_one_pledge_cannot_back_two_loans_or_be_released_under_one(loan: Chains) -> None:
    market = loan.market
    assert loan.send(market.make_borrow(1, key=BORROWER)) == UNCOVERED
    assert loan.send(market.make_borrow(MIN_DEBT, key=OTHER)) == UNCOVERED
    assert loan.send(market.make_release(REMOTE, 1, key=BORROWER)) == UNCOVERED
    assert loan.send(market.make_release(REMOTE, 1, key=OTHER)) == "Margin: exceeds the pledge"
    elsewhere = replace(market.make_borrow(1000, key=BORROWER)[0], rollup=REMOTE)
    assert loan.send([elsewhere]) == "Margin: not the home chain"
    pledge = market.make_pledge(REMOTE, 15, key=BORROWER)
    borrow = market.make_borrow(1000, key=BORROWER)
    assert loan.send(pledge + borrow + borrow) == UNCOVERED
    assert loan.send(pledge + borrow + market.make_release(REMOTE, 15, key=BORROWER)) == UNCOVERED
    assert loan.get_position() == OPEN
    assert loan.get_gold(loan.address) == OPEN.collateral


def test_repayment_frees_the_collateral_and_may_not_leave_a_small_loan(loan: Chains) -> None:
    market = loan.market
    assert loan.open(OTHER, 10, MIN_DEBT - 1) == TOO_SMALL
    assert loan.send(market.make_repay(1001 - MIN_DEBT, key=BORROWER)) == TOO_SMALL
    assert loan.send(market.make_repay(5000, key=BORROWER)) == COMMITTED
    assert loan.get_storage(HOME, market.debt_token, find_slot(0, market.lender)) == SUPPLY
    release = market.make_release(REMOTE, 10, key=BORROWER)
    assert loan.send(2 * release) == "Margin: exceeds the pledge"
    assert loan.send(market.make_release(HOME, 6, key=BORROWER)) == "Margin: exceeds the pledge"
    assert loan.send(release + market.make_release(HOME, 5, key=BORROWER)) == COMMITTED
    assert loan.get_gold(get_address(BORROWER)) == {REMOTE: SUPPLY, HOME: SUPPLY}


def test_price_below_120_percent_cover_liquidates_on_all_chains(loan: Chains) -> None:
    assert loan.set_price(80 * UNIT) == COMMITTED
    assert (loan.get_position(), loan.get_seized()) == (OPEN, {REMOTE: 0, HOME: 0})
    assert loan.set_price(80 * UNIT - 1) == COMMITTED
    assert (loan.get_position(), loan.get_seized()) == (Position(0, {REMOTE: 0, HOME: 1}), {REMOTE: 10, HOME: 4})
    assert loan.send(2 * loan.market.make_collection(key=OTHER)) == COMMITTED
    assert loan.get_gold(loan.market.lender) == {REMOTE: 10, HOME: 4}
    assert loan.get_gold(loan.address) == {REMOTE: 0, HOME: 1}


def test_loan_against_four_other_chains_is_liquidated_on_all_of_them() -> None:
    chains = Chains(FOUR_REMOTES)
    market = chains.market
    amounts = dict(zip(FOUR_REMOTES, (5, 4, 3, 3), strict=True))
    pledges = [leg for chain, amount in amounts.items() for leg in market.make_pledge(chain, amount, key=BORROWER)]
    assert chains.send(pledges + market.make_borrow(1001, key=BORROWER)) == UNCOVERED
    assert chains.send(pledges + market.make_borrow(1000, key=BORROWER)) == COMMITTED
    assert chains.get_position() == Position(1000, amounts)
    assert chains.set_price(75 * UNIT) == COMMITTED
    assert chains.get_position() == Position(0, dict.fromkeys(FOUR_REMOTES, 0) | {905: 1})
    assert chains.get_seized() == amounts | {905: 2}
    assert chains.send(market.make_collection(key=OTHER) + market.make_release(905, 1, key=BORROWER)) == COMMITTED
    assert chains.get_gold(market.lender) == amounts | {905: 2}
    assert not any(chains.get_gold(chains.address).values())


def test_one_price_update_liquidates_64_accounts_at_the_same_height() -> None:
    # The accounts are written into the genesis, because opening their loans would take several seconds.
    storage = {3: 64 << 176}
    for loan in range(1, 65):
        storage |= {find_slot(4, loan): loan, find_slot(0, loan): loan << 224 | (10**6 - loan) << 112 | 2}
        storage |= {find_slot(1, loan, chain): 1 for chain in (REMOTE, HOME)}
    chains = Chains()
    full = copy_market(chains, storage)
    assert full.send(chains.market.make_price_update(1, full.time, key=ORACLE)) == COMMITTED
    assert 30 < full.get_storage(HOME, chains.address, find_slot(2, HOME)) < 64
    full = copy_market(chains, storage)
    assert full.send(chains.market.make_price_update(1, full.time, key=ORACLE, gas=7_600_000)) == COMMITTED
    assert [full.get_storage(HOME, chains.address, find_slot(2, chain)) for chain in (REMOTE, HOME)] == [64, 64]


def test_lender_bears_a_shortfall_without_taking_from_other_accounts(loan: Chains) -> None:
    assert loan.open(OTHER, 1000, MIN_DEBT) == COMMITTED
    assert loan.set_price(UNIT) == COMMITTED
    assert (loan.get_position(), loan.get_seized()) == (Position(0, {REMOTE: 0, HOME: 0}), OPEN.collateral)
    assert loan.get_position(OTHER) == Position(MIN_DEBT, {REMOTE: 1000, HOME: 0})


@pytest.mark.parametrize("attack", ["nonce gap", "move collateral", "change account", "repay"])
def test_borrower_who_goes_first_can_neither_delay_nor_revert_a_liquidation(loan: Chains, attack: str) -> None:
    market = loan.market
    liquidation = loan.encode(market.make_price_update(75 * UNIT, loan.time, key=ORACLE))
    pledge = market.make_pledge(HOME, 10, key=BORROWER)
    repay = market.make_repay(1000, key=BORROWER)
    leave = repay + market.make_release(REMOTE, 10, key=BORROWER)
    reopen = market.make_pledge(REMOTE, 15, key=BORROWER, account=get_address(OTHER))
    legs, seized = {
        "nonce gap": (repay, {REMOTE: 10, HOME: 4}),
        "move collateral": (pledge + market.make_release(REMOTE, 10, key=BORROWER), {REMOTE: 0, HOME: 14}),
        "change account": (leave + reopen + market.make_borrow(1000, key=OTHER), {REMOTE: 14, HOME: 0}),
        "repay": (leave, {REMOTE: 0, HOME: 0}),
    }[attack]
    if attack == "nonce gap":
        loan.nonces[HOME, get_address(BORROWER)] += 1
    block = loan.run(loan.encode(legs), liquidation)
    assert block.results[-1].status is Status.COMMIT
    assert loan.get_seized() == seized
    assert loan.get_position().debt == loan.get_position(OTHER).debt == 0


def test_largest_position_cannot_overflow_a_liquidation(chains: Chains) -> None:
    largest = 2**112 - 1
    assert chains.open(BORROWER, largest, largest) == COMMITTED
    assert chains.open(OTHER, largest, largest - 1) == COMMITTED
    assert chains.set_price(largest) == chains.set_price(1) == COMMITTED
    assert chains.get_seized()[REMOTE] == 2 * largest


@pytest.mark.parametrize(("collateral", "price"), [(7, 100 * UNIT - 1), (10**6 + 1, UNIT // 3), (2, 77 * UNIT)])
def test_rounding_never_favours_the_borrower(chains: Chains, collateral: int, price: int) -> None:
    assert chains.set_price(price) == COMMITTED
    limit = int(collateral * Fraction(price, UNIT) / Fraction(3, 2))
    assert chains.open(BORROWER, collateral, limit + 1) == UNCOVERED
    assert chains.open(BORROWER, collateral, limit) == COMMITTED
    low = price * 3 // 4
    assert chains.set_price(low) == COMMITTED
    owed = limit * Fraction(105, 100) / Fraction(low, UNIT)
    assert owed < chains.get_seized()[REMOTE] < owed + 1


def test_worst_eight_accounts_go_first_if_gas_is_low_and_anyone_can_liquidate_the_rest(chains: Chains) -> None:
    market = chains.market
    generator = random.Random(1)
    for key in KEYS:
        assert chains.open(key, 150, generator.randrange(2000, 9000)) == COMMITTED
    # These move accounts up and down the heap, and remove one from its middle.
    assert chains.send(market.make_borrow(1000, key=KEYS[9]) + market.make_repay(1900, key=KEYS[1])) == COMMITTED
    assert chains.send(market.make_repay(10**4, key=KEYS[4])) == COMMITTED
    ranking = sorted(KEYS, key=lambda key: chains.get_position(key).debt)
    assert chains.send(market.make_price_update(1, chains.time, key=ORACLE, gas=500_000)) == COMMITTED
    assert [key for key in KEYS if chains.get_position(key).debt] == [ranking[1]]
    assert chains.send(market.make_liquidation(key=OTHER)) == COMMITTED
    assert chains.get_seized()[REMOTE] == 9 * 150


def make_full_heap() -> dict[int, int]:
    """Return the storage that 16 liquidations touch in a market of 65,535 loans, each on a new path of the heap."""

    def get_debt(loan: int) -> int:
        return 10**6 - int("1" + f"{loan:b}"[:0:-1], 2)  # Reversing the path makes successive maxima alternate sides.

    heap: dict[int, int] = {}
    touched = {1}
    for size in range(65535, 65535 - 16, -1):
        index = 1
        while 2 * index + 1 < size:
            touched |= {size, 2 * index, 2 * index + 1}
            _, child = max((get_debt(heap.get(each, each)), each) for each in (2 * index, 2 * index + 1))
            heap[index] = heap.get(child, child)
            index = child
        heap[index] = size
    storage = {3: 65535 << 176}
    for loan in touched:
        storage[find_slot(4, loan)] = loan
        storage[find_slot(0, loan)] = loan << 224 | get_debt(loan) << 112 | 4
        storage |= {find_slot(1, loan, chain): 1 for chain in FOUR_REMOTES}
    return storage


def copy_market(chains: Chains, storage: dict[int, int]) -> ClientHarness:
    """Return new chains whose genesis has the market's contract, with this storage on the home chain."""
    address = chains.address
    chain_ids = list(chains.market.collateral_tokens)
    code = read_code(chains.engine.state.latest.get_state(ROLLUPS[HOME]), chains.get_account(HOME, address).code_hash)
    storage = storage | {6: len(chain_ids)} | dict(enumerate(chain_ids, int.from_bytes(keccak((6).to_bytes(32)))))
    entries = {make_storage_key(address, slot): value.to_bytes(32) for slot, value in storage.items()}
    genesis = add_chains(make_evm_genesis({address: code}), chain_ids)
    rollups = [
        replace(each, state=tuple(sorted([*each.state, *entries.items()]))) if each.chain_id == HOME else each
        for each in genesis.rollups
    ]
    return ClientHarness(replace(genesis, rollups=tuple(rollups)))


def test_liquidation_with_the_most_loans_and_chains_takes_eight_and_never_runs_out_of_gas() -> None:
    chains = Chains(FOUR_REMOTES)
    storage = make_full_heap()
    # The limits span the cost of one account, so the last one starts with different amounts of gas.
    for gas in range(LIQUIDATION_GAS, LIQUIDATION_GAS + 300_000, 100_000):
        full = copy_market(chains, storage)
        assert full.send(chains.market.make_price_update(1, full.time, key=ORACLE, gas=gas)) == COMMITTED
        (count,) = {full.get_storage(HOME, chains.address, find_slot(2, chain)) for chain in FOUR_REMOTES}
        assert 8 <= count < 16


def test_only_the_markets_own_instances_credit_pledges_and_order_payments(loan: Chains) -> None:
    thief = get_address(OTHER)
    credits = [encode_call("creditPledge(uint256,address,uint112)", chain, thief, 5) for chain in (HOME, REMOTE)]
    for data in (*credits, encode_call("pay(address,uint256)", thief, 5)):
        for chain, source in ((HOME, REMOTE), (REMOTE, HOME)):
            remote = encode_call("call(uint256,address,bytes)", chain, loan.address, data)
            assert loan.send([Call(chain, loan.address, data, key=OTHER)]) == WRONG_CALLER
            assert loan.send([Call(source, CALLS_ADDRESS, remote, key=OTHER)]) == WRONG_CALLER
    creation = Call(HOME, b"", loan.market.initcode, key=OTHER)
    assert loan.send([creation], gas=3_000_000) == "MultiChain: deploy with CREATE2"


def test_plain_transactions_pledge_and_release_across_chains(loan: Chains) -> None:
    for call in loan.market.make_pledge(REMOTE, 3, key=BORROWER) + loan.market.make_release(REMOTE, 2, key=BORROWER):
        assert loan.send([call]) == COMMITTED
    assert loan.get_position().collateral == loan.get_gold(loan.address) == {REMOTE: 11, HOME: 5}


@pytest.mark.parametrize(
    ("listed", "error"), [(HOME, "Margin: not a collateral chain"), (REMOTE, "MultiChain: no instance on that chain")]
)
def test_pledge_fails_on_an_unlisted_chain_and_without_a_home_instance(chains: Chains, listed: int, error: str) -> None:
    token = chains.market.collateral_tokens[REMOTE]
    market = replace(chains.market, collateral_tokens={listed: token})
    chains.deploy(REMOTE, market.initcode, OTHER)
    approval = Call(REMOTE, token, encode_call("approve(address,uint256)", market.address, 1), key=BORROWER)
    pledge = replace(chains.market.make_pledge(REMOTE, 1, key=BORROWER)[1], to=market.address)
    assert chains.send([approval, pledge]) == error


def test_only_the_oracle_sets_prices_and_only_in_order(chains: Chains) -> None:
    update = chains.market.make_price_update
    now = chains.time
    assert chains.send(update(UNIT, now, key=OTHER)) == "Margin: not the oracle"
    assert chains.send(update(0, now, key=ORACLE)) == "Margin: zero price"
    for time in (now - 5, now + 5):
        assert chains.send(update(UNIT, time, key=ORACLE)) == "Margin: price time out of order"


def test_stale_price_blocks_borrowing_releasing_and_liquidating_but_not_leaving(loan: Chains) -> None:
    market = loan.market
    observed = loan.time
    assert loan.send(market.make_pledge(REMOTE, 100, key=BORROWER)) == COMMITTED
    loan.run(step_ms=(MAX_AGE + 1) * 1000)
    assert loan.send(market.make_borrow(1, key=BORROWER)) == STALE
    assert loan.send(market.make_release(REMOTE, 1, key=BORROWER)) == STALE
    assert loan.send(market.make_liquidation(key=OTHER)) == STALE
    assert loan.send(market.make_price_update(100 * UNIT, observed, key=ORACLE)) == STALE
    legs = market.make_repay(1000, key=BORROWER) + market.make_release(REMOTE, 110, key=BORROWER)
    assert loan.send(legs) == COMMITTED
