"""The contracts that use cross-chain calls: the bridged token, the flash swap, the gateway and the token bridge."""

import json
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from scripts.build_contracts import SETTINGS
from sequencer.api.contracts import GATEWAY_ADDRESS, TOKEN_BRIDGE_ADDRESS, load_contract
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, compute_alias
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import make_account_key
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.sdk.abi import encode_call
from tests.support.core.contracts import COMMITTED, SUPPLY, Chains, make_bridged_token
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B, make_evm_genesis
from tests.support.repository import ROOT
from tests.support.tools import needs_node

TRANSFER = "transferCrossChain(uint256,address,uint256)"
RECEIVE = "receiveCrossChain(uint256,address,uint256)"
SEND = "sendMessage(bytes,bytes,bytes[])"
DELIVER = "deliver(uint256,address,address,bytes)"
RECEIVE_MESSAGE = "receiveMessage(bytes32,bytes,bytes)"
BRIDGE = "transferCrossChain(address,uint256,address,uint256)"
RECIPIENT, ACCEPTOR, BORROWER = (number.to_bytes(20) for number in (0x1100, 0x1200, 0x1300))
CONTRACTS = {
    # Stores its first argument in slot 0 and the hash of its calldata in slot 1, and returns its calldata's selector.
    RECIPIENT: bytes.fromhex("6004355f55" "365f5f37" "365f20600155" "5f5f52" "60045f5f37" "60205ff3"),
    ACCEPTOR: bytes.fromhex("60205ff3"),  # Returns zero to every call.
    # Calls the address at byte 132, where the data of `onFlashSwap` starts, with the rest. Reverts with the output.
    BORROWER: bytes.fromhex("3660a45f37" "5f5f365f5f6084355af1" "3d5f5f3e3d5ffd"),
}  # fmt: skip
COMPILE = """
const load = (path) => ({ contents: fs.readFileSync(fs.existsSync(path) ? path : require.resolve(path), "utf8") });
process.stdout.write(require("solc").compile(fs.readFileSync(0, "utf8"), { import: load }));
"""
GUIDE_TRADER = """
import {CALLS} from "sequencer/api/contracts/src/ICalls.sol";
import {Pool, Token} from "sequencer/api/contracts/src/examples/Pool.sol";

contract Trader {
    function sell(address pool, Token gold, uint256 amount, address recipient, uint256 minimum) external {
        CALLS.call(902, address(gold), abi.encodeCall(Token.approve, (pool, amount)));
        SNIPPET
    }
}
"""


def encode_address(chain_id: int, account: bytes) -> bytes:
    """Return the ERC-7930 address for a chain id of two bytes."""
    return bytes.fromhex("0001000002") + chain_id.to_bytes(2) + b"\x14" + account


def call_remotely(chains: Chains, to: bytes, signature: str, *arguments: object) -> Transaction:
    """Return a transaction in which ALICE calls from the first chain into the second."""
    data = encode_call(signature, *arguments)
    return chains.call(CHAIN_A, CALLS_ADDRESS, "call(uint256,address,bytes)", CHAIN_B, to, data)


def create_on_both(chains: Chains, initcode: bytes) -> bytes:
    chains.create2(CHAIN_A, initcode)
    return chains.create2(CHAIN_B, initcode)


def compile_contract(name: str, source: str) -> bytes:
    """Return a contract's initcode. The source may import files of this repository and of npm packages."""
    settings = SETTINGS | {"outputSelection": {"Main.sol": {name: ["evm.bytecode.object"]}}}
    request = json.dumps({"language": "Solidity", "sources": {"Main.sol": {"content": source}}, "settings": settings})
    output = json.loads(subprocess.check_output(["node", "-e", COMPILE], input=request, cwd=ROOT, text=True))
    assert "contracts" in output, output
    return bytes.fromhex(output["contracts"]["Main.sol"][name]["evm"]["bytecode"]["object"])


@pytest.fixture
def chains() -> Chains:
    return Chains(make_evm_genesis(CONTRACTS))


@pytest.fixture(scope="module")
def bridgeable_initcode() -> bytes:
    """Compile OpenZeppelin's unchanged sources from npm."""
    code = compile_contract("BridgeableToken", Path(__file__).with_name("OpenZeppelin.sol").read_text())
    return code + encode_call("(address,uint256,address,address)", ALICE, SUPPLY, GATEWAY_ADDRESS, TOKEN_BRIDGE_ADDRESS)


def test_one_transaction_moves_tokens_in_either_direction_and_conserves_the_supply(chains: Chains) -> None:
    token = create_on_both(chains, make_bridged_token())
    assert chains.send(chains.call(CHAIN_A, token, TRANSFER, CHAIN_B, BOB, 70), is_plain=True) == COMMITTED
    assert chains.send(chains.call(CHAIN_B, token, TRANSFER, CHAIN_A, BOB, 30, sender=BOB), is_plain=True) == COMMITTED
    assert chains.get_supplies(token) == (SUPPLY - 40, 40)
    assert [chains.get_token_balance(chain_id, token, BOB) for chain_id in (CHAIN_A, CHAIN_B)] == [30, 40]


def test_transfer_that_cannot_mint_burns_nothing(chains: Chains) -> None:
    token = chains.create2(CHAIN_A, make_bridged_token())
    assert chains.send(chains.call(CHAIN_A, token, TRANSFER, CHAIN_B, BOB, 1)) == "BridgedToken: not deployed there"
    chains.create2(CHAIN_B, make_bridged_token())
    assert chains.send(chains.call(CHAIN_A, token, TRANSFER, 7, BOB, 1)) == "BridgedToken: unknown chain"
    assert "zero address" in chains.send(chains.call(CHAIN_A, token, TRANSFER, CHAIN_B, bytes(20), 1))
    assert chains.get_supplies(token) == (SUPPLY, 0)


def test_only_the_token_on_a_listed_chain_can_mint(chains: Chains) -> None:
    token = create_on_both(chains, make_bridged_token())
    assert chains.send(chains.call(CHAIN_B, token, RECEIVE, CHAIN_A, BOB, 1)) == "BridgedToken: not the token"
    assert chains.send(call_remotely(chains, token, RECEIVE, CHAIN_A, BOB, 1)) == "BridgedToken: not the token"
    assert chains.send(call_remotely(chains, token, RECEIVE, 7, BOB, 1)) == "BridgedToken: unknown chain"


@pytest.mark.parametrize(("remote_dollars", "profit"), [(20_000, 698), (10_000, None)])
def test_flash_swap_needs_no_capital_and_changes_neither_chain_unless_it_repays(
    chains: Chains, remote_dollars: int, profit: int | None
) -> None:
    gold, dollar = (create_on_both(chains, make_bridged_token(ids)) for ids in ([901, 902], [901, 902, 903]))
    pool = create_on_both(chains, load_contract("Pool").bytecode + encode_call("(address,address)", gold, dollar))
    arguments = encode_call("(address,address,address)", pool, gold, dollar)
    trader = create_on_both(chains, load_contract("FlashSwap").bytecode + arguments)
    for token, remote in ((gold, 10_000), (dollar, remote_dollars)):
        local = chains.call(CHAIN_A, token, "transfer(address,uint256)", pool, 10_000)
        assert chains.send(local, chains.call(CHAIN_A, token, TRANSFER, CHAIN_B, pool, remote)) == COMMITTED

    def list_balances(owner: bytes) -> list[int]:
        return [chains.get_token_balance(each, token, owner) for token in (gold, dollar) for each in (CHAIN_A, CHAIN_B)]

    before = chains.get_supplies(gold), chains.get_supplies(dollar), list_balances(pool)
    trade = chains.make(
        CHAIN_A, BOB, to=trader, data=encode_call("trade(uint256,uint256)", CHAIN_B, 1_000), gas=900_000
    )
    outcome = chains.send(trade, is_plain=True)
    assert list_balances(trader) == [0, 0, 0, 0]
    if profit is None:
        # The proceeds in the error show that the sale had already happened.
        assert chains.revert_data == encode_call("CannotRepay(uint256,uint256)", 906, 1_115)
        assert (chains.get_supplies(gold), chains.get_supplies(dollar), list_balances(pool)) == before
        assert list_balances(BOB) == [0, 0, 0, 0]
    else:
        assert outcome == COMMITTED
        assert list_balances(pool) == [9_000, 11_000, 10_000 + 1_115, 20_000 - 1_813]
        assert list_balances(BOB) == [0, 0, profit, 0]
        assert sum(chains.get_supplies(gold)) == sum(chains.get_supplies(dollar)) == SUPPLY


@needs_node
def test_first_call_in_the_guide_swaps_on_the_other_chain_or_is_undone(chains: Chains) -> None:
    guide = (ROOT / "docs/guides/cross-chain-calls.md").read_text()
    snippet = guide.partition("```solidity")[2].partition("```")[0]
    trader = chains.create2(CHAIN_A, compile_contract("Trader", GUIDE_TRADER.replace("SNIPPET", snippet)))
    gold, dollar = (chains.create2(CHAIN_B, make_bridged_token(ids)) for ids in ([902], [902, 901]))
    pool = chains.create2(CHAIN_B, load_contract("Pool").bytecode + encode_call("(address,address)", gold, dollar))
    for token, owner in ((gold, pool), (dollar, pool), (gold, compute_alias(CHAIN_A, trader))):
        assert chains.send(chains.call(CHAIN_B, token, "transfer(address,uint256)", owner, 10_000)) == COMMITTED
    for minimum, paid in ((907, 0), (906, 906)):
        sale = ("sell(address,address,uint256,address,uint256)", pool, gold, 1_000, BOB, minimum)
        chains.send(chains.call(CHAIN_A, trader, *sale), is_plain=True)
        assert chains.get_token_balance(CHAIN_B, dollar, BOB) == paid


def test_pool_gives_no_price_while_a_flash_swap_is_unpaid(chains: Chains) -> None:
    gold, dollar = (chains.create2(CHAIN_A, make_bridged_token(ids)) for ids in ([901], [901, 902]))
    pool = chains.create2(CHAIN_A, load_contract("Pool").bytecode + encode_call("(address,address)", gold, dollar))
    for token in (gold, dollar):
        assert chains.send(chains.call(CHAIN_A, token, "transfer(address,uint256)", pool, 10_000)) == COMMITTED
    quote = encode_call("getAmountOut(address,uint256)", gold, 1)
    loan = encode_call("flashSwap(address,uint256,bytes)", gold, 9_000, encode_call("(address)", pool) + quote)
    borrow = chains.make(to=BORROWER, data=bytes(132) + encode_call("(address)", pool) + loan, gas=400_000)
    assert chains.send(borrow) == "Pool: a flash swap is unpaid"


def test_gateway_delivers_the_sender_and_payload_under_a_new_id_each_time(chains: Chains) -> None:
    ids = set()
    for _ in range(2):
        message = chains.call(CHAIN_A, GATEWAY_ADDRESS, SEND, encode_address(CHAIN_B, RECIPIENT), b"hello", [])
        assert chains.send(message, is_plain=True) == COMMITTED
        ids.add(receive_id := chains.get_storage(CHAIN_B, RECIPIENT).to_bytes(32))
        expected = encode_call(RECEIVE_MESSAGE, receive_id, encode_address(CHAIN_A, ALICE), b"hello")
        assert chains.get_storage(CHAIN_B, RECIPIENT, 1).to_bytes(32) == keccak(expected)
    assert len(ids) == 2


def test_gateway_refuses_malformed_addresses_attributes_ether_and_failed_deliveries(chains: Chains) -> None:
    def send(recipient: bytes, *attributes: bytes, value: int = 0) -> str:
        data = encode_call(SEND, recipient, b"", attributes)
        return chains.send(chains.make(to=GATEWAY_ADDRESS, data=data, value=value, gas=400_000))

    valid = encode_address(CHAIN_B, RECIPIENT)
    no_chain, long_chain = (valid[:4] + bytes([size]) + bytes(size) + valid[7:] for size in (0, 33))
    other_version, other_type, other_length = (valid[:at] + b"\x02" + valid[at + 1 :] for at in (1, 3, 7))
    for each in (b"", valid[:-1], valid + b"\0", no_chain, long_chain, other_version, other_type, other_length):
        assert send(each) == "Gateway: not an ERC-7930 EVM address"
    assert send(valid, value=1) == "Gateway: ether cannot cross chains"
    assert send(encode_address(CHAIN_B, BOB)) == "Gateway: the recipient has no code"
    assert send(encode_address(CHAIN_B, ACCEPTOR)) == "Gateway: the recipient refused"
    assert send(encode_address(CHAIN_A, RECIPIENT)).startswith("Calls:")
    send(valid, b"abcde")
    assert chains.revert_data == encode_call("UnsupportedAttribute(bytes4)", b"abcd")


def test_gateway_reverts_if_the_destination_has_none() -> None:
    *others, last = (genesis := make_evm_genesis(CONTRACTS)).rollups
    state = tuple(entry for entry in last.state if entry[0] != make_account_key(GATEWAY_ADDRESS))
    chains = Chains(replace(genesis, rollups=(*others, replace(last, state=state))))
    message = chains.call(CHAIN_A, GATEWAY_ADDRESS, SEND, encode_address(CHAIN_B, RECIPIENT), b"", [])
    assert chains.send(message) == "Gateway: not deployed there"


@needs_node
@pytest.mark.release
def test_openzeppelin_bridge_runs_on_the_gateway_and_accepts_no_forged_delivery(
    chains: Chains, bridgeable_initcode: bytes
) -> None:
    token = create_on_both(chains, bridgeable_initcode)
    bridge = keccak(b"\xd6\x94" + token + b"\x01")[-20:]  # The token's first creation.
    for source, destination, sender, amount in ((CHAIN_A, CHAIN_B, ALICE, 70), (CHAIN_B, CHAIN_A, BOB, 30)):
        recipient = encode_address(destination, BOB)
        transfer = chains.call(source, bridge, "crosschainTransfer(bytes,uint256)", recipient, amount, sender=sender)
        assert chains.send(transfer, is_plain=True) == COMMITTED

    payload = encode_call("(bytes,bytes,uint256)", encode_address(CHAIN_A, ALICE), BOB, 5)
    delivery = (GATEWAY_ADDRESS, DELIVER, CHAIN_A, bridge, bridge, payload)
    assert chains.send(chains.call(CHAIN_B, *delivery)) == "Gateway: not a gateway"
    assert chains.send(call_remotely(chains, *delivery)) == "Gateway: not a gateway"
    unauthorized = "ERC7786RecipientUnauthorizedGateway(address,bytes)"
    chains.send(chains.call(CHAIN_A, GATEWAY_ADDRESS, SEND, encode_address(CHAIN_B, bridge), payload, []))
    assert chains.revert_data == encode_call(unauthorized, GATEWAY_ADDRESS, encode_address(CHAIN_A, ALICE))
    chains.send(chains.call(CHAIN_B, bridge, RECEIVE_MESSAGE, bytes(32), encode_address(CHAIN_A, bridge), payload))
    assert chains.revert_data == encode_call(unauthorized, ALICE, encode_address(CHAIN_A, bridge))

    assert chains.get_supplies(token) == (SUPPLY - 40, SUPPLY + 40)
    assert [chains.get_token_balance(chain_id, token, BOB) for chain_id in (CHAIN_A, CHAIN_B)] == [30, 40]


@needs_node
def test_token_bridge_moves_an_openzeppelin_token_and_accepts_no_forged_mint(
    chains: Chains, bridgeable_initcode: bytes
) -> None:
    def transfer(token: bytes) -> str:
        return chains.send(chains.call(CHAIN_A, TOKEN_BRIDGE_ADDRESS, BRIDGE, token, CHAIN_B, BOB, 70), is_plain=True)

    token = chains.create2(CHAIN_A, bridgeable_initcode)
    assert transfer(token) == transfer(ACCEPTOR) == "TokenBridge: not an ERC-7802 token"
    chains.create2(CHAIN_B, bridgeable_initcode)
    assert transfer(token) == COMMITTED
    signature = "receiveCrossChain(address,uint256,address,address,uint256)"
    mint = (TOKEN_BRIDGE_ADDRESS, signature, token, CHAIN_A, ALICE, BOB, 5)
    assert chains.send(chains.call(CHAIN_B, *mint)) == "TokenBridge: not a bridge"
    assert chains.send(call_remotely(chains, *mint)) == "TokenBridge: not a bridge"
    assert chains.get_supplies(token) == (SUPPLY - 70, SUPPLY + 70)
    assert chains.get_token_balance(CHAIN_B, token, BOB) == 70
