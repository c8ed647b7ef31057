"""The channel contract, its parties and its watchtower in the execution engine."""

from dataclasses import replace
from pathlib import Path

import pytest

from examples.channels.contract import Channel, ChannelStatus, SignedState, State
from examples.channels.party import Party, Proposal
from examples.channels.watchtower import Watchtower
from examples.typed_data import hash_typed_data
from sequencer.api.contracts import load_contract
from sequencer.api.mnemonic import derive_key
from sequencer.node.store.disk import Disk, Durability
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import LocalError, SequencerError
from sequencer.protocol.ethereum.signatures import sign_digest
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.extensions.inbox import Deposit, Entry, ForcedItem
from sequencer.sdk.abi import encode_call
from sequencer.sdk.errors import UnreachableError
from sequencer.sdk.evm import Call
from sequencer.testing.devnet.accounts import make_evm_state
from tests.support.core.client_calls import ClientHarness
from tests.support.core.contracts import COMMITTED
from tests.support.core.evm import CHAIN_A, CHAIN_B, ROLLUPS, make_evm_genesis
from tests.support.core.inbox import L1_SENDER, add_l1, certify_range, make_next_range

HOME = CHAIN_A
REMOTE = CHAIN_B
ALICE_KEY, BOB_KEY, TOWER_KEY = KEYS = [derive_key(index) for index in range(3)]
ALICE = get_address(ALICE_KEY)
BOB = get_address(BOB_KEY)
DEPOSITS = (70, 30)
FUNDS = 1_000
SECONDS = 60
BLOCKS = 5
BAD_SIGNATURE = "Channels: bad signature"
NOT_CLOSED = "Channels: not closed"
NOT_OPEN = "Channels: not open"
NOTHING = "Channels: nothing to withdraw"
UNREACHABLE = "Channels: the token cannot reach that chain"
GENESIS = make_evm_genesis(evm_gas_per_second=10**9, evm_gas_burst=10**8)
OFFLINE = Channel(HOME, b"\xcc" * 20, (ALICE, BOB), b"\xdd" * 20, DEPOSITS, salt=bytes(32))


def sign(channel: Channel, version: int, balances: tuple[int, int], is_final: bool = False) -> SignedState:
    """Sign for both parties, without the checks of the library."""
    fields = {"channel": "bytes32", "version": "uint64", "balances": "uint128[2]", "isFinal": "bool"}
    values = dict(zip(fields, (channel.id, version, list(balances), is_final), strict=True))
    digest = hash_typed_data("Channels", channel.chain, channel.contract, "State", fields, values)
    signatures = sign_digest(ALICE_KEY, digest), sign_digest(BOB_KEY, digest)
    return SignedState(State(version, balances, is_final), signatures)


class Chains(ClientHarness):
    """Two chains with the contract at one address, on each of which both parties have `FUNDS` of a bridged token."""

    def __init__(self, genesis: Genesis = GENESIS) -> None:
        super().__init__(genesis)
        if genesis.l1:
            accounts = [get_address(key).rjust(32, b"\0") for key in KEYS]
            self.enter(*(Deposit(L1_SENDER, rollup, each, 10**9) for rollup in ROLLUPS.values() for each in accounts))
        arguments = encode_call("(string,string,address,uint256,uint256[])", "", "", ALICE, 4 * FUNDS, [HOME, REMOTE])
        for chain in (HOME, REMOTE):
            token = self.deploy(chain, load_contract("BridgedToken").bytecode + arguments, ALICE_KEY)
            contract = self.deploy(chain, load_contract("Channels").bytecode, ALICE_KEY)
        moves = [encode_call("transferCrossChain(uint256,address,uint256)", REMOTE, to, FUNDS) for to in (ALICE, BOB)]
        moves.append(encode_call("transfer(address,uint256)", BOB, FUNDS))
        assert self.send([Call(HOME, token, data, key=ALICE_KEY) for data in moves]) == COMMITTED
        self.channel = Channel(HOME, contract, (ALICE, BOB), token, DEPOSITS, SECONDS, BLOCKS, bytes(32))

    def enter(self, *entries: Entry) -> None:
        self.run(certify_range(self.genesis, make_next_range(self.engine, *entries)))

    def open(self, channel: Channel) -> str:
        return self.send(channel.make_deposit(key=ALICE_KEY) + channel.make_deposit(key=BOB_KEY))

    def update(self, signed: SignedState, channel: Channel | None = None) -> str:
        return self.send([(channel or self.channel).make_update(signed, key=TOWER_KEY)])

    def dispute(self, key: bytes = ALICE_KEY) -> str:
        return self.send([self.channel.make_dispute(key=key)])

    def withdraw(self, key: bytes, chain: int = HOME) -> str:
        return self.send([self.channel.make_withdrawal(chain, key=key)])

    def wait(self, seconds: int = SECONDS + 1, blocks: int = BLOCKS + 1) -> None:
        self.run(step_ms=seconds * 1000)
        for _ in range(blocks):
            assert self.send([Call(HOME, ALICE, key=ALICE_KEY)]) == COMMITTED

    def get_gains(self, chain: int = HOME) -> list[int]:
        token = self.channel.token
        return [self.read(chain, token, "balanceOf(address)(uint256)", owner) - FUNDS for owner in (ALICE, BOB)]


@pytest.fixture
def chains() -> Chains:
    chains = Chains()
    assert chains.open(chains.channel) == COMMITTED
    return chains


def test_final_state_closes_at_once_and_each_party_withdraws_once_on_a_chain_of_its_choice(chains: Chains) -> None:
    assert chains.withdraw(ALICE_KEY) == NOT_CLOSED
    assert chains.update(sign(chains.channel, 2, (10, 90), is_final=True)) == COMMITTED
    assert chains.update(sign(chains.channel, 4, (100, 0))) == chains.dispute() == NOT_OPEN
    assert chains.withdraw(TOWER_KEY) == "Channels: not a party"
    assert chains.withdraw(BOB_KEY, 999) == "BridgedToken: unknown chain"
    assert chains.withdraw(ALICE_KEY) == chains.withdraw(BOB_KEY, REMOTE) == COMMITTED
    for key in (ALICE_KEY, BOB_KEY):
        assert chains.withdraw(key, HOME) == chains.withdraw(key, REMOTE) == NOTHING
    assert (chains.get_gains(HOME), chains.get_gains(REMOTE)) == ([-60, -30], [0, 90])


def test_withdrawal_to_another_chain_is_refused_if_only_the_fallback_of_the_token_would_answer(chains: Chains) -> None:
    # Like WETH, this token accepts unknown functions. It returns true from transferFrom, and nothing otherwise.
    code = "60015f525f3560e01c6323b872dd146020025ff3"
    token = chains.deploy(HOME, bytes.fromhex(f"73{code}5f526014600cf3"), ALICE_KEY)
    chains.channel = replace(chains.channel, token=token)
    assert chains.send(chains.channel.make_deposit(key=ALICE_KEY)) == COMMITTED
    assert chains.withdraw(ALICE_KEY, REMOTE) == UNREACHABLE


def test_bundle_funds_a_channel_with_tokens_from_another_chain() -> None:
    chains = Chains()
    channel = replace(chains.channel, deposits=(0, 2 * FUNDS))
    assert chains.open(channel) == "Token: insufficient balance"
    data = encode_call("transferCrossChain(uint256,address,uint256)", HOME, BOB, FUNDS)
    deposits = channel.make_deposit(key=ALICE_KEY) + channel.make_deposit(key=BOB_KEY)
    assert chains.send([Call(REMOTE, channel.token, data, key=BOB_KEY), *deposits]) == COMMITTED
    assert chains.get_gains(HOME) == chains.get_gains(REMOTE) == [0, -FUNDS]


def test_lone_deposit_cannot_be_spent_and_is_returned() -> None:
    chains = Chains()
    assert chains.send(chains.channel.make_deposit(key=ALICE_KEY)) == COMMITTED
    assert chains.send(chains.channel.make_deposit(key=ALICE_KEY)) == "Channels: already funded"
    assert chains.update(sign(chains.channel, 2, (0, 100), is_final=True)) == chains.dispute() == NOT_OPEN
    assert chains.withdraw(BOB_KEY) == NOTHING
    assert chains.withdraw(ALICE_KEY) == COMMITTED
    assert chains.send(chains.channel.make_deposit(key=BOB_KEY)) == "Channels: already funded"
    assert chains.open(replace(chains.channel, dispute_blocks=0)) == "Channels: no dispute period"
    assert chains.get_gains() == [0, 0]


@pytest.mark.parametrize("is_watched", [True, False])
async def test_close_with_an_old_state_succeeds_only_without_a_watchtower(chains: Chains, is_watched: bool) -> None:
    stale = sign(chains.channel, 2, (60, 40))
    latest = sign(chains.channel, 4, (10, 90))
    watchtower = Watchtower(chains.make_client(), chains.channel, TOWER_KEY)
    watchtower.store(latest)
    watchtower.store(stale)
    with pytest.raises(LocalError, match=r"signatures\[0\]"):
        watchtower.store(latest._replace(state=State(6, (100, 0))))
    assert await watchtower.step() is ChannelStatus.OPEN
    assert chains.dispute(TOWER_KEY) == "Channels: not a party"
    assert chains.update(stale) == chains.dispute() == COMMITTED
    if is_watched:
        assert await watchtower.step() is await watchtower.step() is ChannelStatus.DISPUTED
    assert chains.update(stale) == "Channels: not a newer state"
    assert (chains.withdraw(ALICE_KEY), chains.dispute()) == (NOT_CLOSED, NOT_OPEN)
    chains.wait()
    assert chains.update(latest) == NOT_OPEN
    assert chains.withdraw(ALICE_KEY) == chains.withdraw(BOB_KEY) == COMMITTED
    assert chains.get_gains() == ([-60, 60] if is_watched else [-10, 10])


async def test_watchtower_keeps_running_when_its_node_fails(chains: Chains, monkeypatch: pytest.MonkeyPatch) -> None:
    client = chains.make_client()
    failures = [UnreachableError("down")]
    transact = client.transact

    async def fail_once(call: Call) -> None:
        if failures:
            raise failures.pop()
        await transact(call)

    monkeypatch.setattr(client, "transact", fail_once)
    watchtower = Watchtower(client, chains.channel, TOWER_KEY)
    watchtower.store(sign(chains.channel, 2, (10, 90), is_final=True))
    assert chains.dispute() == COMMITTED
    await watchtower.run()
    assert (failures, await chains.channel.fetch_status(client)) == ([], (ChannelStatus.CLOSED, 2))


@pytest.mark.parametrize(("seconds", "blocks"), [(100 * SECONDS, 0), (1, 2 * BLOCKS)])
def test_neither_a_halt_nor_fast_blocks_end_a_dispute(chains: Chains, seconds: int, blocks: int) -> None:
    assert chains.dispute() == COMMITTED
    chains.wait(seconds, blocks)
    assert chains.withdraw(ALICE_KEY) == NOT_CLOSED
    assert chains.update(sign(chains.channel, 2, (10, 90))) == COMMITTED


def test_state_cannot_be_replayed_on_another_chain_or_a_reopened_channel(chains: Chains) -> None:
    final = sign(chains.channel, 2, (0, 100), is_final=True)
    assert chains.update(final) == chains.withdraw(BOB_KEY) == COMMITTED
    assert chains.open(chains.channel) == "Channels: already funded"
    elsewhere = replace(chains.channel, chain=REMOTE)
    reopened = replace(chains.channel, salt=b"\1" * 32)
    assert elsewhere.id == chains.channel.id
    for channel in (elsewhere, reopened):
        assert chains.open(channel) == COMMITTED
        assert chains.update(final, channel) == BAD_SIGNATURE
        assert chains.update(sign(channel, *final.state), channel) == COMMITTED


@pytest.mark.parametrize("balances", [(70, 31), (69, 30), (2**128 - 1, 101)])
def test_balances_must_equal_the_deposits_even_if_both_parties_sign(chains: Chains, balances: tuple[int, int]) -> None:
    assert chains.update(sign(chains.channel, 2, balances)) == "Channels: balances differ from deposits"


def test_state_needs_both_signatures_for_all_its_fields(chains: Chains) -> None:
    state, (alice, bob) = sign(chains.channel, 2, (10, 90))
    for signatures in ((alice, alice), (bob, bob), (bob, alice), (alice, b""), (bytes(65), bob)):
        assert chains.update(SignedState(state, signatures)) == BAD_SIGNATURE
    for changed in (State(3, (10, 90)), State(2, (90, 10)), State(2, (10, 90), is_final=True)):
        assert chains.update(SignedState(changed, (alice, bob))) == BAD_SIGNATURE


def test_B8_dispute_and_its_answer_can_be_forced_through_the_l1() -> None:
    genesis = add_l1(GENESIS)
    state = tuple(sorted(make_evm_state(has_public_keys=False).items()))
    rollups = tuple(replace(each, state=state) if each.chain_id else each for each in genesis.rollups)
    chains = Chains(replace(genesis, rollups=rollups))
    channel = chains.channel
    assert chains.open(channel) == COMMITTED
    for call in (channel.make_dispute(key=ALICE_KEY), channel.make_update(sign(channel, 2, (0, 100)), key=BOB_KEY)):
        chains.enter(ForcedItem(L1_SENDER, chains.encode([call])))
    chains.wait()
    chains.enter(ForcedItem(L1_SENDER, chains.encode([channel.make_withdrawal(REMOTE, key=BOB_KEY)])))
    assert chains.get_gains(REMOTE) == [0, 100]


def load(directory: Path) -> list[Party]:
    return [Party(OFFLINE, key, directory / str(index), Disk(Durability.OS)) for index, key in enumerate(KEYS[:2])]


def test_parties_that_restart_after_every_message_pay_exactly_once(tmp_path: Path) -> None:
    proposal = load(tmp_path)[0].propose(5)
    assert load(tmp_path)[0].proposal == proposal
    with pytest.raises(LocalError, match="unanswered"):
        load(tmp_path)[0].propose(6)
    signature = load(tmp_path)[1].accept(proposal)
    assert load(tmp_path)[1].accept(proposal) == signature
    with pytest.raises(LocalError, match=r"signatures\[1\]"):
        load(tmp_path)[0].confirm(proposal.signature)
    load(tmp_path)[0].confirm(signature)
    assert [party.latest for party in load(tmp_path)] == 2 * [sign(OFFLINE, 2, (65, 35))]
    with pytest.raises(LocalError, match="another channel"):
        Party(replace(OFFLINE, chain=REMOTE), ALICE_KEY, tmp_path / "0")


def test_party_that_cannot_store_a_state_releases_no_signature(tmp_path: Path) -> None:
    proposal = load(tmp_path)[0].propose(5)
    bob = load(tmp_path / "missing")[1]
    for action in (lambda: bob.accept(proposal), lambda: bob.accept(proposal), lambda: bob.propose(1)):
        with pytest.raises(SequencerError, match="cannot write"):
            action()


@pytest.mark.parametrize(
    ("state", "signer", "field"),
    [
        (State(2, (71, 29)), 0, "balances"),
        (State(2, (70, 31)), 0, "balances"),
        (State(2, (-1, 101)), 0, "balances"),
        (State(3, (60, 40)), 0, "version"),
        (State(2**64 - 2, (60, 40)), 0, "version"),
        (State(2, (60, 40)), 1, "signatures"),
    ],
)
def test_party_refuses_a_harmful_proposal(tmp_path: Path, state: State, signer: int, field: str) -> None:
    bob = load(tmp_path)[1]
    with pytest.raises(LocalError, match=f"^{field}"):
        bob.accept(Proposal(state, sign(OFFLINE, 2, (60, 40)).signatures[signer]))
    assert bob.latest.state.version == 0


def test_second_party_wins_if_proposals_cross(tmp_path: Path) -> None:
    alice, bob = load(tmp_path)
    first = alice.propose(5)
    second = bob.propose(7)
    with pytest.raises(LocalError, match="crossed"):
        bob.accept(first)
    bob.confirm(alice.accept(second))
    alice.confirm(bob.accept(alice.propose(5)))
    assert alice.latest == bob.latest == sign(OFFLINE, 4, (72, 28))


def test_party_that_has_signed_a_final_state_accepts_no_payment(tmp_path: Path) -> None:
    alice, bob = load(tmp_path)
    alice.propose(0, is_final=True)
    with pytest.raises(LocalError, match="final"):
        alice.accept(bob.propose(7))
