"""The contracts that a devnet has at the addresses of the Superchain's interop predeploys."""

import pytest

from sequencer.api.contracts import SUPERCHAIN_PREDEPLOYS, load_contract
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.sdk.abi import encode_call
from tests.support.core.contracts import COMMITTED, Chains
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B, make_evm_genesis
from tests.support.tools import needs_node
from tests.unit.api.contracts.test_cross_chain import compile_contract

INBOX, MESSENGER, ETHER_BRIDGE, BRIDGE = (b"\x42" + number.to_bytes(19) for number in (0x22, 0x23, 0x24, 0x28))
SEND = "sendMessage(uint256,address,bytes)"
DELIVER = "deliver(uint256,uint256,address,address,bytes)"
APPLICATION = """
interface Messenger {
    function sendMessage(uint256, address, bytes calldata) external returns (bytes32);
    function crossDomainMessageSender() external view returns (address);
    function crossDomainMessageSource() external view returns (uint256);
}

contract Application {
    Messenger constant MESSENGER = Messenger(0x4200000000000000000000000000000000000023);
    mapping(address => uint256) balances;
    uint256 received;

    constructor() { balances[tx.origin] = 100; }
    modifier onlyBridge { require(msg.sender == 0x4200000000000000000000000000000000000028); _; }
    function supportsInterface(bytes4 id) external pure returns (bool) { return id == 0x33331994; }
    function crosschainMint(address to, uint256 amount) external onlyBridge { balances[to] += amount; }
    function crosschainBurn(address from, uint256 amount) external onlyBridge { balances[from] -= amount; }

    function reply(uint256 count, address sender) external {
        require(msg.sender == address(MESSENGER) && received++ < 2, "tired");
        bytes memory message = abi.encodeCall(this.reply, (count - 1, address(this)));
        if (count > 1) MESSENGER.sendMessage(MESSENGER.crossDomainMessageSource(), address(this), message);
        require(MESSENGER.crossDomainMessageSender() == sender, "wrong context");
    }
}
"""


@pytest.fixture
def chains() -> Chains:
    codes = {address: load_contract(name).deployed_bytecode for address, name in SUPERCHAIN_PREDEPLOYS.items()}
    return Chains(make_evm_genesis(codes))


@pytest.fixture(scope="module")
def initcode() -> bytes:
    return compile_contract("Application", APPLICATION)


def send(chains: Chains, chain_id: int, to: bytes, signature: str, *arguments: object) -> str | bytes:
    """Return the outcome, or the selector of a custom error."""
    outcome = chains.send(
        chains.make(chain_id, to=to, data=encode_call(signature, *arguments), gas=2_000_000), is_plain=True
    )
    return chains.revert_data if len(chains.revert_data) == 4 else outcome


@needs_node
def test_replies_see_their_own_sender_and_a_failure_undoes_all_of_them(chains: Chains, initcode: bytes) -> None:
    (application,) = {chains.create2(each, initcode) for each in (CHAIN_A, CHAIN_B)}
    for count, outcome, received in ((5, "tired", [0, 0]), (3, COMMITTED, [1, 2])):
        message = encode_call("reply(uint256,address)", count, ALICE)
        assert send(chains, CHAIN_A, MESSENGER, SEND, CHAIN_B, application, message) == outcome
        assert [chains.get_storage(each, application, 1) for each in (CHAIN_A, CHAIN_B)] == received
    assert send(chains, CHAIN_B, MESSENGER, "crossDomainMessageSender()") == encode_call("NotEntered()")


@needs_node
def test_token_moves_only_through_the_bridge_and_only_to_a_chain_that_has_it(chains: Chains, initcode: bytes) -> None:
    token = chains.create2(CHAIN_A, initcode)
    transfer = "sendERC20(address,address,uint256,uint256)", token, BOB, 7, CHAIN_B
    assert send(chains, CHAIN_A, BRIDGE, *transfer) == "Bridge: the token is not deployed on the destination"
    chains.create2(CHAIN_B, initcode)
    assert send(chains, CHAIN_A, BRIDGE, *transfer) == COMMITTED
    mint = "relayERC20(address,address,address,uint256)", token, ALICE, BOB, 1
    assert send(chains, CHAIN_B, BRIDGE, *mint) == encode_call("Unauthorized()")
    forged = send(chains, CHAIN_A, MESSENGER, SEND, CHAIN_B, BRIDGE, encode_call(*mint))
    assert forged == encode_call("InvalidCrossDomainSender()")
    assert (chains.get_token_balance(CHAIN_A, token, ALICE), chains.get_token_balance(CHAIN_B, token, BOB)) == (93, 7)


def test_delivery_can_be_neither_repeated_nor_forged_through_a_messenger(chains: Chains) -> None:
    assert send(chains, CHAIN_A, MESSENGER, SEND, CHAIN_B, BOB, b"") == COMMITTED
    assert send(chains, CHAIN_B, MESSENGER, DELIVER, CHAIN_A, 0, ALICE, BOB, b"") == encode_call(
        "MessageAlreadyRelayed()"
    )
    forged = encode_call(
        "call(uint256,address,bytes)", CHAIN_A, MESSENGER, encode_call(DELIVER, CHAIN_B, 9, BRIDGE, BOB, b"")
    )
    assert send(chains, CHAIN_A, MESSENGER, SEND, CHAIN_B, CALLS_ADDRESS, forged) == encode_call("InvalidMessage()")


@pytest.mark.parametrize("address", [INBOX, ETHER_BRIDGE])
def test_unsupported_predeploy_reverts_with_a_reason(chains: Chains, address: bytes) -> None:
    assert "is not supported" in chains.send(chains.make(to=address, value=1))
