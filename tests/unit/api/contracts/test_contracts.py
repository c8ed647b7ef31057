"""The mailbox, the bridged token and the pool in the execution engine."""

from dataclasses import replace

import pytest

from sequencer.api.contracts import compute_create2_address, load_contract
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS, MAX_MESSAGE_BYTES, MAX_MESSAGES
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.sdk.abi import encode_call
from tests.support.core import contracts
from tests.support.core.contracts import COMMITTED, SALT, SUPPLY, make_bridged_token
from tests.support.core.evm import ALICE, BOB, CAROL, CHAIN_A, CHAIN_B, make_evm_genesis

EVERYTHING = 2**256 - 1
NO_LATER_LEG = "Mailbox: no later leg can take the message; send it in a bundle"
NO_MESSAGE = "Mailbox: no such message"
SEND = "send(uint256,address,bytes32,bytes)"
TAKE = "take(uint256,address,bytes32)"
BRIDGE = "bridge(uint256,address,uint256)"
CLAIM = "claim(uint256,address)"
SWAP = "swap(address,uint256,uint256,address)"
DELEGATOR, RECORDER, REPEATER = (number.to_bytes(20) for number in (0x1100, 0x1200, 0x1300))
CONTRACTS = {
    # Runs the mailbox's code on its own calldata by DELEGATECALL, and passes on a revert.
    DELEGATOR: bytes.fromhex("365f5f37" "5f5f365f61b0d25af4" "601857" "3d5f5f3e3d5ffd" "00" "5b00"),
    # Calls the mailbox with its calldata, and stores the hash of the result in slot 0.
    RECORDER: bytes.fromhex("365f5f37" "5f5f365f5f61b0d25af150" "3d5f5f3e" "3d5f205f55"),
    # Calls the mailbox twice with its calldata, and stores whether the second call succeeded plus one in slot 0.
    REPEATER: bytes.fromhex("365f5f37" + 2 * "5f5f365f5f61b0d25af1" + "6001015f55"),
}  # fmt: skip


class Chains(contracts.Chains):
    def send_message(self, receiver: bytes = ALICE, topic: int = 0, payload: bytes = b"x") -> Transaction:
        return self.call(CHAIN_A, MAILBOX_ADDRESS, SEND, CHAIN_B, receiver, topic.to_bytes(32), payload)

    def take_message(self, to: bytes = MAILBOX_ADDRESS, topic: int = 0, sender: bytes = ALICE) -> Transaction:
        return self.call(CHAIN_B, to, TAKE, CHAIN_A, ALICE, topic.to_bytes(32), sender=sender)


@pytest.fixture
def chains() -> Chains:
    return Chains(make_evm_genesis(CONTRACTS))


@pytest.fixture
def token(chains: Chains) -> bytes:
    chains.create2(CHAIN_A, make_bridged_token())
    return chains.create2(CHAIN_B, make_bridged_token())


@pytest.mark.parametrize("size", [0, 1, 32, 33, MAX_MESSAGE_BYTES])
def test_A35_receiver_takes_the_exact_payload(chains: Chains, size: int) -> None:
    payload = bytes(index % 251 + 1 for index in range(size))
    assert chains.send(chains.send_message(RECORDER, payload=payload), chains.take_message(RECORDER)) == COMMITTED
    assert chains.get_storage(CHAIN_B, RECORDER).to_bytes(32) == keccak(encode_call("(bytes)", payload))


def test_A35_message_cannot_be_taken_with_another_receiver_sender_topic_or_chain(chains: Chains) -> None:
    assert chains.send(chains.send_message(), chains.take_message(sender=BOB)) == NO_MESSAGE
    assert chains.send(chains.send_message(), chains.take_message(topic=1)) == NO_MESSAGE
    for here, source, sender in ((CHAIN_B, CHAIN_A, BOB), (CHAIN_B, CHAIN_B, ALICE), (CHAIN_A, CHAIN_A, ALICE)):
        legs = chains.send_message(), chains.call(here, MAILBOX_ADDRESS, TAKE, source, sender, bytes(32))
        assert chains.send(*legs) == NO_MESSAGE


def test_A35_message_cannot_be_taken_twice_in_one_leg(chains: Chains) -> None:
    assert chains.send(chains.send_message(REPEATER), chains.take_message(REPEATER)) == COMMITTED
    assert chains.get_storage(CHAIN_B, REPEATER) == 1


def test_A35_untaken_message_aborts_and_does_not_reach_the_next_bundle(chains: Chains) -> None:
    assert chains.send(chains.send_message(), chains.make(CHAIN_B)) == "evm-a:UNTAKEN_MESSAGE"
    assert "no later leg" in chains.send(chains.send_message(), is_plain=True)
    assert chains.send(chains.take_message()) == NO_MESSAGE


def test_A35_key_can_be_reused_only_after_it_is_taken(chains: Chains) -> None:
    assert chains.send(chains.send_message(), chains.send_message(), chains.take_message()) == "evm-a:DUPLICATE_MESSAGE"
    legs = chains.send_message(), chains.take_message(), chains.send_message(), chains.take_message()
    assert chains.send(*legs) == COMMITTED


def test_A35_oversized_payload_aborts(chains: Chains) -> None:
    legs = chains.send_message(payload=bytes(MAX_MESSAGE_BYTES + 1)), chains.take_message()
    assert chains.send(*legs) == "evm-a:MESSAGE_LIMIT"


@pytest.mark.parametrize(("count", "code"), [(MAX_MESSAGES, "UNTAKEN_MESSAGE"), (MAX_MESSAGES + 1, "MESSAGE_LIMIT")])
def test_A35_bundle_may_send_only_the_maximum_number_of_messages(count: int, code: str) -> None:
    # The contract forwards its calldata once for each topic, which is the third argument.
    calls = "".join(f"60{topic:02x}604452" + "5f5f365f5f61b0d25af150" for topic in range(count))
    chains = Chains(make_evm_genesis({REPEATER: bytes.fromhex("365f5f37" + calls)}))
    assert (
        chains.send(chains.call(CHAIN_A, REPEATER, SEND, CHAIN_B, BOB, bytes(32), b""), chains.make(CHAIN_B))
        == f"evm-a:{code}"
    )


def test_A35_delegatecall_neither_forges_nor_takes_a_message(chains: Chains) -> None:
    # Under DELEGATECALL the caller stays msg.sender, so the log has the key of a genuine message from ALICE.
    def forge() -> Transaction:
        return chains.call(CHAIN_A, DELEGATOR, SEND, CHAIN_B, ALICE, bytes(32), b"x")

    assert chains.send(forge(), chains.make(CHAIN_B)) == NO_LATER_LEG
    assert chains.send(chains.send_message(), chains.take_message(DELEGATOR)) == NO_MESSAGE


def test_bridging_moves_tokens_in_both_directions_and_conserves_the_supply(chains: Chains, token: bytes) -> None:
    assert chains.get_supplies(token) == (SUPPLY, 0)
    legs = chains.call(CHAIN_A, token, BRIDGE, CHAIN_B, BOB, 70), chains.call(CHAIN_B, token, CLAIM, CHAIN_A, BOB)
    assert chains.send(*legs) == COMMITTED
    back = chains.call(CHAIN_B, token, BRIDGE, CHAIN_A, CAROL, 30, sender=BOB)
    assert chains.send(back, chains.call(CHAIN_A, token, CLAIM, CHAIN_B, CAROL)) == COMMITTED
    assert chains.get_supplies(token) == (SUPPLY - 40, 40)
    assert (chains.get_token_balance(CHAIN_B, token, BOB), chains.get_token_balance(CHAIN_A, token, CAROL)) == (40, 30)


def test_tokens_that_have_left_by_a_call_can_return_by_a_message(chains: Chains, token: bytes) -> None:
    transfer = chains.call(CHAIN_A, token, "transferCrossChain(uint256,address,uint256)", CHAIN_B, ALICE, 70)
    assert chains.send(transfer) == COMMITTED
    burn = chains.call(CHAIN_B, token, BRIDGE, CHAIN_A, BOB, 70)
    assert chains.send(burn, chains.call(CHAIN_A, token, CLAIM, CHAIN_B, BOB)) == COMMITTED
    assert chains.get_supplies(token) == (SUPPLY, 0)


def test_double_mint_wrong_recipient_and_missing_claim_change_no_supply(chains: Chains, token: bytes) -> None:
    for recipients, expected in (((BOB, BOB), NO_MESSAGE), ((CAROL,), NO_MESSAGE), ((), NO_LATER_LEG)):
        burn = chains.call(CHAIN_A, token, BRIDGE, CHAIN_B, BOB, 70)
        assert chains.send(burn, *(chains.call(CHAIN_B, token, CLAIM, CHAIN_A, to) for to in recipients)) == expected
    assert chains.send(chains.call(CHAIN_A, token, BRIDGE, CHAIN_B, BOB, SUPPLY + 1)) == "Token: insufficient balance"
    assert chains.get_supplies(token) == (SUPPLY, 0)


def test_message_from_an_unknown_sender_mints_nothing(chains: Chains, token: bytes) -> None:
    forged = chains.send_message(token, int.from_bytes(BOB), SUPPLY.to_bytes(32))
    assert chains.send(forged, chains.call(CHAIN_B, token, CLAIM, CHAIN_A, BOB)) == NO_MESSAGE


def test_token_refuses_an_address_that_does_not_depend_on_its_code(chains: Chains) -> None:
    creation = chains.make(to=b"", data=make_bridged_token(), gas=2_000_000)
    assert chains.send(creation, is_plain=True) == "BridgedToken: deploy with CREATE2"


def test_token_ignores_its_own_address_on_an_unlisted_chain() -> None:
    initcode = make_bridged_token([CHAIN_B])
    token = compute_create2_address(SALT, initcode)
    genesis = make_evm_genesis()
    impostor = make_evm_genesis({token: CONTRACTS[RECORDER]}).rollups[-2]
    chains = Chains(replace(genesis, rollups=(*genesis.rollups[:-2], impostor, genesis.rollups[-1])))
    chains.create2(CHAIN_B, initcode)
    forged = chains.call(CHAIN_A, token, SEND, CHAIN_B, token, BOB.rjust(32, b"\0"), SUPPLY.to_bytes(32))
    assert chains.send(forged, chains.call(CHAIN_B, token, CLAIM, CHAIN_A, BOB)) == "BridgedToken: unknown chain"


def test_bundle_bridges_the_output_of_a_swap_unless_the_price_is_too_low(chains: Chains, token: bytes) -> None:
    arguments = encode_call("(string,string,address,uint256)", "Silver", "SLV", BOB, SUPPLY)
    silver = chains.create2(CHAIN_A, load_contract("Token").bytecode + arguments)
    pool = chains.create2(CHAIN_A, load_contract("Pool").bytecode + encode_call("(address,address)", silver, token))
    funding = [
        chains.call(CHAIN_A, token, "transfer(address,uint256)", pool, 20_000),
        chains.call(CHAIN_A, silver, "transfer(address,uint256)", pool, 10_000, sender=BOB),
        chains.call(CHAIN_A, silver, "approve(address,uint256)", pool, 1_000, sender=BOB),
    ]
    assert chains.send(*funding) == COMMITTED
    output = 1_813  # 20,000 × 997 / (10,000 + 997), rounded down.
    for minimum, expected in (
        (output + 1, "Pool: insufficient output"),
        (output, COMMITTED),
        (0, "Token: insufficient allowance"),
    ):
        swap = chains.call(CHAIN_A, pool, SWAP, silver, 1_000, minimum, BOB, sender=BOB)
        burn = chains.call(CHAIN_A, token, BRIDGE, CHAIN_B, BOB, EVERYTHING, sender=BOB)
        assert chains.send(swap, burn, chains.call(CHAIN_B, token, CLAIM, CHAIN_A, BOB)) == expected
    assert (chains.get_token_balance(CHAIN_A, token, BOB), chains.get_token_balance(CHAIN_B, token, BOB)) == (0, output)
