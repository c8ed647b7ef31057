"""The exchange contract, the order book and the matcher in the execution engine."""

from dataclasses import replace
from typing import Any

import pytest
import trio
from msgspec import structs

from examples.markets.book import Book
from examples.markets.exchange import MAX_AMOUNT, Asset, Exchange, Fill, SignedOrder, decode_unfillable
from examples.markets.matcher import Matcher
from examples.markets.matcher_server import GET_ORDERS, SUBMIT_ORDER, MatcherServer
from sequencer.api.contracts import load_contract
from sequencer.api.errors import ErrorCode
from sequencer.api.methods import NoParams
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import Genesis, RollupKind
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.signatures import sign_digest
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.sdk.abi import encode_call
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call
from tests.support.core.client_calls import ClientHarness
from tests.support.core.contracts import COMMITTED
from tests.support.core.evm import CHAIN_A, CHAIN_B, CHAIN_C, FOREVER, make_evm_genesis
from tests.support.core.external_rollups import EXTERNAL_GENESIS

SELLER, BUYER, MATCHER, OTHER = (derive_key(index) for index in range(4))
FUNDS = 10_000
EXTERNAL_CHAIN = 950
BELOW_LIMIT = "Exchange: below a limit price"
USED_UP = "filled or cancelled"
UNCHANGED = [(FUNDS, 0), (0, FUNDS), (0, 0)]
EXCHANGE = Exchange()
GENESIS = make_evm_genesis(base=EXTERNAL_GENESIS, chains=3, evm_gas_per_second=10**9, evm_gas_burst=10**8)


class Chains(ClientHarness):
    """The exchange on two of three chains. The seller has gold on the first, and the buyer dollars on the second."""

    def __init__(self, genesis: Genesis = GENESIS) -> None:
        super().__init__(genesis)
        for chain in (CHAIN_A, CHAIN_B):
            assert self.send([EXCHANGE.make_deployment(chain, key=OTHER)], 2_000_000) == COMMITTED
        self.gold = self.add_asset(CHAIN_A, SELLER)
        self.dollar = self.add_asset(CHAIN_B, BUYER)
        self.matcher = Matcher(self.make_client(), EXCHANGE, Book(self.gold, self.dollar, lot=10), MATCHER)

    def add_asset(self, chain: int, key: bytes) -> Asset:
        arguments = encode_call("(string,string,address,uint256)", "", "", get_address(key), FUNDS)
        asset = Asset(chain, self.deploy(chain, load_contract("Token").bytecode + arguments, key))
        assert self.send([EXCHANGE.make_approval(asset, FUNDS, key=key)]) == COMMITTED
        return asset

    def ask(self, gold: int, dollars: int, key: bytes = SELLER, expiry: int = FOREVER) -> SignedOrder:
        return EXCHANGE.sign_order(self.gold, gold, self.dollar, dollars, expiry=expiry, key=key)

    def bid(self, gold: int, dollars: int, expiry: int = FOREVER) -> SignedOrder:
        return EXCHANGE.sign_order(self.dollar, dollars, self.gold, gold, expiry=expiry, key=BUYER)

    def match(self, first: SignedOrder, first_amount: int, second: SignedOrder, second_amount: int) -> str:
        outcome = self.send([EXCHANGE.make_match(Fill(first, first_amount), Fill(second, second_amount), key=MATCHER)])
        unfillable = decode_unfillable(self.revert_data)
        return unfillable.reason if unfillable else outcome

    def match_both_ways(self, ask: SignedOrder, gold: int, bid: SignedOrder, dollars: int) -> set[str]:
        """Try a match from each chain, so that each order is once the local and once the remote one."""
        return {self.match(ask, gold, bid, dollars), self.match(bid, dollars, ask, gold)}

    def get_balances(self, *keys: bytes) -> list[tuple[int, ...]]:
        """Return the gold and the dollars of the seller, the buyer and the matcher, or of other keys."""
        return [
            tuple(self.read(*asset, "balanceOf(address)(uint256)", owner) for asset in (self.gold, self.dollar))
            for owner in map(get_address, keys or (SELLER, BUYER, MATCHER))
        ]

    async def settle(self, *orders: SignedOrder) -> None:
        for signed in orders:
            await self.matcher.submit(signed)
        for _ in range(20):
            if not await self.matcher.step():
                return
        pytest.fail("the book is stalled")


@pytest.fixture
def chains() -> Chains:
    return Chains()


def change(signed: SignedOrder, **fields: Any) -> SignedOrder:
    return SignedOrder(structs.replace(signed.order, **fields), signed.signature)


def test_matcher_without_tokens_fills_orders_in_parts_from_either_chain_but_not_beyond(chains: Chains) -> None:
    ask = chains.ask(10, 1_000)
    bid = chains.bid(20, 2_040)
    assert chains.match_both_ways(ask, 4, bid, 408) == {COMMITTED}
    assert chains.match_both_ways(ask, 3, bid, 306) == {USED_UP}
    assert chains.match(ask, 2, bid, 204) == COMMITTED
    assert chains.get_balances() == [(FUNDS - 10, 1_000), (10, FUNDS - 1_020), (0, 20)]


@pytest.mark.parametrize(("gold", "dollars"), [(10, 1), (10, 999), (1, 1_000), (9, 1_000)])
def test_match_that_underpays_either_maker_fails(chains: Chains, gold: int, dollars: int) -> None:
    assert chains.match_both_ways(chains.ask(10, 1_000), gold, chains.bid(10, 1_000), dollars) == {BELOW_LIMIT}
    assert chains.get_balances() == UNCHANGED


def test_rounding_never_goes_against_a_maker(chains: Chains) -> None:
    assert chains.match_both_ways(chains.ask(3, 10), 1, chains.bid(1, 4), 3) == {BELOW_LIMIT}
    assert chains.match_both_ways(chains.ask(1_000, 1), 999, chains.bid(1, 1), 0) == {"Exchange: zero amount"}
    largest = chains.ask(MAX_AMOUNT, MAX_AMOUNT)
    assert chains.match_both_ways(largest, MAX_AMOUNT, chains.bid(1, 1), 1) == {BELOW_LIMIT}
    assert chains.match(chains.ask(3, 10), 1, chains.bid(1, 4), 4) == COMMITTED
    assert chains.get_balances() == [(FUNDS - 1, 4), (1, FUNDS - 4), (0, 0)]


def test_maker_who_cannot_pay_receives_nothing(chains: Chains) -> None:
    assert chains.match_both_ways(chains.ask(1, 1), 1, chains.bid(1, FUNDS + 1), FUNDS + 1) == {"transfer failed"}
    assert chains.get_balances() == UNCHANGED


def test_order_with_another_signer_or_changed_terms_fails(chains: Chains) -> None:
    ask = chains.ask(10, 1_000)
    bid = chains.bid(10, 1_000)
    for forged in (
        SignedOrder(ask.order, sign_digest(MATCHER, EXCHANGE.hash_order(ask.order))),
        SignedOrder(structs.replace(ask.order, maker=bytes(20)), bytes(65)),
        change(ask, buy_amount=1),
        change(ask, salt=bytes(32)),
    ):
        assert chains.match(forged, 10, bid, 1_000) == "bad signature"
    assert chains.match(bid, 1_000, change(ask, buy_amount=1), 10) == "bad signature"
    assert chains.get_balances() == UNCHANGED


def test_order_cannot_be_paid_in_another_token_or_on_another_chain(chains: Chains) -> None:
    for asset in (chains.add_asset(CHAIN_B, OTHER), chains.add_asset(CHAIN_A, BUYER)):
        bid = EXCHANGE.sign_order(asset, 1, chains.gold, 1, expiry=FOREVER, key=OTHER)
        assert chains.match_both_ways(chains.ask(1, 1), 1, bid, 1) == {"Exchange: other tokens"}


def test_expired_or_cancelled_order_fails_and_only_its_maker_cancels_it(chains: Chains) -> None:
    ask = chains.ask(10, 1_000)
    bid = chains.bid(10, 1_000)
    assert chains.match_both_ways(chains.ask(10, 1_000, expiry=chains.time - 1), 10, bid, 1_000) == {"expired"}
    assert chains.send([EXCHANGE.make_cancellation(ask.order, key=OTHER)]) == "Exchange: not the maker"
    cancellation = EXCHANGE.make_cancellation(ask.order, key=SELLER)
    assert chains.send([replace(cancellation, rollup=CHAIN_B)]) == "Exchange: wrong chain"
    assert chains.send([cancellation]) == COMMITTED
    assert chains.match_both_ways(ask, 1, bid, 100) == {USED_UP}
    assert chains.get_balances() == UNCHANGED


def test_order_cannot_be_replayed_on_a_chain_with_the_same_contracts(chains: Chains) -> None:
    assert chains.send([EXCHANGE.make_deployment(CHAIN_C, key=OTHER)], 2_000_000) == COMMITTED
    copy = chains.add_asset(CHAIN_C, SELLER)
    assert copy.token == chains.gold.token
    ask = chains.ask(1, 1)
    call = EXCHANGE.make_match(Fill(ask, 1), Fill(chains.bid(1, 1), 1), key=MATCHER)
    assert chains.send([replace(call, rollup=CHAIN_C)]) == "Exchange: wrong chain"
    bid = EXCHANGE.sign_order(chains.dollar, 1, copy, 1, expiry=FOREVER, key=BUYER)
    assert chains.match_both_ways(change(ask, sell_chain=CHAIN_C), 1, bid, 1) == {"bad signature"}


@pytest.mark.parametrize("chain", [CHAIN_C, EXTERNAL_CHAIN])
def test_order_that_buys_on_an_external_rollup_or_a_chain_without_the_exchange_fails(chain: int) -> None:
    external = next(each for each in GENESIS.rollups if each.kind is RollupKind.EXTERNAL)
    rollups = [replace(each, chain_id=EXTERNAL_CHAIN) if each is external else each for each in GENESIS.rollups]
    chains = Chains(replace(GENESIS, rollups=tuple(rollups)))
    asset = Asset(chain, chains.dollar.token)
    ask = EXCHANGE.sign_order(chains.gold, 1, asset, 1, expiry=FOREVER, key=SELLER)
    bid = EXCHANGE.sign_order(asset, 1, chains.gold, 1, expiry=FOREVER, key=BUYER)
    assert chains.match(ask, 1, bid, 1).startswith("MultiChain: no instance" if chain == CHAIN_C else "Calls:")
    assert chains.get_balances() == UNCHANGED


def test_nobody_but_the_paying_instance_takes_a_makers_tokens(chains: Chains) -> None:
    ask = chains.ask(10, 1_000)
    thief = get_address(MATCHER)
    fill = "((address,uint256,address,uint128,uint256,address,uint128,uint64,bytes32),bytes,uint128)"
    arguments = (structs.astuple(ask.order), ask.signature, 10), thief, 10, thief
    data = encode_call(f"deliver({fill},address,uint256,address)", *arguments)
    remote = encode_call("call(uint256,address,bytes)", CHAIN_A, EXCHANGE.address, data)
    for call in (Call(CHAIN_A, EXCHANGE.address, data, key=MATCHER), Call(CHAIN_B, CALLS_ADDRESS, remote, key=MATCHER)):
        assert chains.send([call]) == "MultiChain: wrong caller"
    creation = Call(CHAIN_C, b"", load_contract("Exchange").bytecode, key=OTHER)
    assert chains.send([creation], 2_000_000) == "MultiChain: deploy with CREATE2"


async def test_book_fills_the_best_price_first_and_then_the_oldest_order(chains: Chains) -> None:
    asks = [chains.ask(20, 2 * price) for price in (7, 6, 5, 6)]
    bids = [chains.bid(10, 4), chains.bid(30, 18)]
    await chains.settle(*asks, asks[1], *bids)
    book = chains.matcher.book
    assert [(each.signed, each.lots) for each in book.asks] == [(asks[1], 1), (asks[3], 2), (asks[0], 2)]
    assert [each.signed for each in book.bids] == bids[:1]
    assert chains.get_balances() == [(FUNDS - 30, 16), (30, FUNDS - 18), (0, 2)]


@pytest.mark.parametrize("fault", ["allowance", "balance", "cancellation", "expiry", "allowance during the match"])
async def test_best_order_that_cannot_be_filled_does_not_stall_the_book(
    chains: Chains, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    gift = Call(*chains.gold, encode_call("transfer(address,uint256)", get_address(OTHER), 10), key=SELLER)
    approval, revocation = (EXCHANGE.make_approval(chains.gold, amount, key=OTHER) for amount in (10, 9))
    assert chains.send([gift, approval]) == COMMITTED
    best = chains.ask(10, 1, OTHER, expiry=chains.time + 60)
    await chains.settle(best, chains.ask(10, 5))
    if fault == "expiry":
        chains.run(step_ms=100_000)
    elif fault == "allowance during the match":
        send = chains.send

        def sandwich(calls: list[Call]) -> str:
            send([revocation])
            outcome = send(calls)
            revert_data = chains.revert_data
            send([approval])
            chains.revert_data = revert_data
            return outcome

        monkeypatch.setattr(chains, "send", sandwich)
    else:
        spending = Call(*chains.gold, encode_call("transfer(address,uint256)", b"\1" * 20, 1), key=OTHER)
        cancellation = EXCHANGE.make_cancellation(best.order, key=OTHER)
        call = {"allowance": revocation, "balance": spending, "cancellation": cancellation}[fault]
        assert chains.send([call]) == COMMITTED
    await chains.settle(chains.bid(10, 5))
    assert chains.get_balances() == [(FUNDS - 20, 5), (10, FUNDS - 5), (0, 0)]
    assert chains.matcher.book.asks == chains.matcher.book.bids == []
    assert chains.get_account(CHAIN_A, get_address(MATCHER)).nonce == (2 if "during" in fault else 1)


async def test_order_that_another_matcher_has_partly_filled_keeps_its_remainder(chains: Chains) -> None:
    ask = chains.ask(30, 15)
    await chains.settle(ask)
    assert chains.match(ask, 12, chains.bid(12, 6), 6) == COMMITTED
    await chains.settle(chains.bid(30, 15))
    assert chains.get_balances(BUYER) == [(22, FUNDS - 11)]
    assert [each.lots for each in chains.matcher.book.bids] == [2]


async def test_full_book_drops_its_worst_order_for_a_better_one(chains: Chains) -> None:
    chains.matcher.book = book = Book(chains.gold, chains.dollar, lot=10, max_orders_per_side=2)
    await chains.settle(*(chains.bid(10, price) for price in (5, 3, 4)))
    with pytest.raises(LocalError, match="full"):
        await chains.matcher.submit(chains.bid(10, 4))
    assert [each.price for each in book.bids] == [5, 4]


async def test_server_lists_valid_orders_and_refuses_the_others(chains: Chains, nursery: trio.Nursery) -> None:
    ask = chains.ask(10, 5)
    external = chains.dollar._replace(chain=EXTERNAL_CHAIN)
    async with Endpoint(await MatcherServer(chains.matcher).start(nursery)) as server:
        assert (await server.request(SUBMIT_ORDER, ask)).id == EXCHANGE.hash_order(ask.order)
        for signed, problem in (
            (change(ask, buy_amount=6), "signature"),
            (change(ask, buy_amount=2**128), "buyAmount"),
            (change(ask, sell_amount=0), "sellAmount"),
            (chains.ask(5, 5), "whole lots"),
            (chains.ask(20, 5), "whole price"),
            (chains.ask(10, 5, OTHER), "balance"),
            (EXCHANGE.sign_order(chains.gold, 10, external, 5, expiry=FOREVER, key=SELLER), "must trade"),
        ):
            with pytest.raises(ResponseError, match=problem) as caught:
                await server.request(SUBMIT_ORDER, signed)
            assert caught.value.code == ErrorCode.INVALID_PARAMS
        listed = await server.request(GET_ORDERS, NoParams())
        assert (listed.asks, listed.bids) == ([ask], [])
