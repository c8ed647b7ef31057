// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.28;

import {CALLS} from "./ICalls.sol";
import {IBridgeable} from "./TokenBridge.sol";

// A devnet has these contracts at the addresses, and with the interfaces, of the Superchain's interop predeploys.
SuperchainMessenger constant MESSENGER = SuperchainMessenger(0x4200000000000000000000000000000000000023);

/// @notice Takes the place of `L2ToL2CrossDomainMessenger`. It delivers each message before `sendMessage` returns.
contract SuperchainMessenger {
    struct Identifier {
        address origin;
        uint256 blockNumber;
        uint256 logIndex;
        uint256 timestamp;
        uint256 chainId;
    }

    string public constant version = "1.0.0-atomic";
    uint16 public constant messageVersion = 0;

    mapping(bytes32 => bool) public successfulMessages;
    uint256 public messageNonce;
    mapping(bytes32 => bool) public sentMessages;
    address private transient currentSender;
    /// @dev Zero outside a delivery, because no chain has that id.
    uint256 private transient currentSource;

    event SentMessage(
        uint256 indexed destination, address indexed target, uint256 indexed messageNonce, address sender, bytes message
    );
    event RelayedMessage(
        uint256 indexed source, uint256 indexed messageNonce, bytes32 indexed messageHash, bytes32 returnDataHash
    );

    error InvalidMessage();
    error MessageAlreadyRelayed();
    error MessageDestinationSameChain();
    error MessageTargetL2ToL2CrossDomainMessenger();
    error NotEntered();

    /// @notice Calls `target` on the chain `destination`, and reverts with the target's revert data if that fails.
    function sendMessage(uint256 destination, address target, bytes calldata message) external returns (bytes32 id) {
        require(destination != block.chainid, MessageDestinationSameChain());
        require(target != address(this), MessageTargetL2ToL2CrossDomainMessenger());
        uint256 nonce = messageNonce++;
        id = keccak256(abi.encode(destination, block.chainid, nonce, msg.sender, target, message));
        sentMessages[id] = true;
        emit SentMessage(destination, target, nonce, msg.sender, message);
        bytes memory data = abi.encodeCall(this.deliver, (block.chainid, nonce, msg.sender, target, message));
        // A call to an address without code succeeds, so only the answer proves the delivery.
        require(CALLS.call(destination, address(this), data).length != 0, "Messenger: not deployed there");
    }

    /// @notice The destination's half of `sendMessage`.
    /// @dev A messenger calls any target, including a proxy of this function. Its alias therefore proves nothing, and
    /// the source is asked whether it has sent the message.
    function deliver(uint256 source, uint256 nonce, address sender, address target, bytes memory message)
        external
        returns (bytes32 id)
    {
        id = keccak256(abi.encode(block.chainid, source, nonce, sender, target, message));
        require(bytes32(CALLS.staticcall(source, address(this), abi.encodeCall(this.sentMessages, id))) != 0, InvalidMessage());
        require(!successfulMessages[id], MessageAlreadyRelayed());
        successfulMessages[id] = true;
        emit RelayedMessage(source, nonce, id, keccak256(_call(source, sender, target, message)));
    }

    /// @notice Always reverts, as it does once a relayer has delivered the message.
    function relayMessage(Identifier calldata, bytes calldata) external payable returns (bytes memory) {
        revert MessageAlreadyRelayed();
    }

    /// @notice Logs a sent message again. It is not delivered again.
    function resendMessage(uint256 destination, uint256 nonce, address sender, address target, bytes calldata message)
        external
        returns (bytes32 id)
    {
        id = keccak256(abi.encode(destination, block.chainid, nonce, sender, target, message));
        require(sentMessages[id], InvalidMessage());
        emit SentMessage(destination, target, nonce, sender, message);
    }

    function crossDomainMessageContext() public view returns (address sender, uint256 source) {
        require(currentSource != 0, NotEntered());
        return (currentSender, currentSource);
    }

    function crossDomainMessageSender() external view returns (address sender) {
        (sender,) = crossDomainMessageContext();
    }

    function crossDomainMessageSource() external view returns (uint256 source) {
        (, source) = crossDomainMessageContext();
    }

    /// @dev A reply is delivered while its cause still runs, so the outer context is restored afterwards.
    function _call(uint256 source, address sender, address target, bytes memory message) private returns (bytes memory) {
        (address outerSender, uint256 outerSource) = (currentSender, currentSource);
        (currentSender, currentSource) = (sender, source);
        (bool isSuccess, bytes memory output) = target.call(message);
        if (!isSuccess) {
            assembly ("memory-safe") {
                revert(add(output, 32), mload(output))
            }
        }
        (currentSender, currentSource) = (outerSender, outerSource);
        return output;
    }
}

/// @notice Takes the place of `SuperchainTokenBridge`, and moves the ERC-7802 tokens that let it mint and burn.
contract SuperchainBridge {
    string public constant version = "1.0.0-atomic";

    event SendERC20(address indexed token, address indexed from, address indexed to, uint256 amount, uint256 destination);
    event RelayERC20(address indexed token, address indexed from, address indexed to, uint256 amount, uint256 source);

    error InvalidCrossDomainSender();
    error InvalidERC7802();
    error Unauthorized();
    error ZeroAddress();

    function sendERC20(IBridgeable token, address to, uint256 amount, uint256 chainId) external returns (bytes32 id) {
        require(to != address(0), ZeroAddress());
        require(token.supportsInterface(token.crosschainMint.selector ^ token.crosschainBurn.selector), InvalidERC7802());
        token.crosschainBurn(msg.sender, amount);
        id = MESSENGER.sendMessage(chainId, address(this), abi.encodeCall(this.relayERC20, (token, msg.sender, to, amount)));
        emit SendERC20(address(token), msg.sender, to, amount, chainId);
    }

    function relayERC20(IBridgeable token, address from, address to, uint256 amount) external {
        require(msg.sender == address(MESSENGER), Unauthorized());
        (address sender, uint256 source) = MESSENGER.crossDomainMessageContext();
        require(sender == address(this), InvalidCrossDomainSender());
        require(address(token).code.length != 0, "Bridge: the token is not deployed on the destination");
        token.crosschainMint(to, amount);
        emit RelayERC20(address(token), from, to, amount, source);
    }
}

/// @notice Takes the place of the other interop predeploys, because a call to an address without code would succeed.
contract SuperchainUnsupported {
    fallback() external payable {
        revert("This interop predeploy is not supported; use L2ToL2CrossDomainMessenger or SuperchainTokenBridge");
    }
}
