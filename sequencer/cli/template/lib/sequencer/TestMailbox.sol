// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @notice Replaces the mailbox in tests, and applies the rules by which a node aborts a bundle.
/// @dev All forks share this contract's storage. A call that reverts takes its messages and its failure with it.
contract TestMailbox {
    uint256 private constant MAX_MESSAGES = 16;
    uint256 private constant MAX_MESSAGE_BYTES = 4096;

    struct Message {
        bool isOpen;
        uint256 leg;
        bytes payload;
    }

    event Sent(bytes32 indexed key, bytes payload, address sender, uint256 chainId, address receiver, bytes32 topic);
    event Taken(bytes32 indexed key);

    /// @notice The code of the first rule that the bundle broke, or an empty string.
    string public failure;
    bool private hasLaterLeg;
    uint256 private leg;
    /// @dev A leg can use the mailbox only on its own chain, and not on the chains that it calls.
    uint256 private legChainId;
    bytes32[] private keys;
    mapping(bytes32 => Message) private messages;

    function send(uint256 chainId, address receiver, bytes32 topic, bytes calldata payload) external {
        require(hasLaterLeg && block.chainid == legChainId, "Mailbox: no later leg can take the message; send it in a bundle");
        bytes32 key = keccak256(abi.encode(block.chainid, msg.sender, chainId, receiver, topic));
        keys.push(key);
        if (bytes(failure).length == 0) {
            if (messages[key].isOpen) failure = "DUPLICATE_MESSAGE";
            else if (keys.length > MAX_MESSAGES || payload.length > MAX_MESSAGE_BYTES) failure = "MESSAGE_LIMIT";
        }
        messages[key] = Message(true, leg, payload);
        emit Sent(key, payload, msg.sender, chainId, receiver, topic);
    }

    function take(uint256 chainId, address sender, bytes32 topic) external returns (bytes memory payload) {
        bytes32 key = keccak256(abi.encode(chainId, sender, block.chainid, msg.sender, topic));
        require(messages[key].isOpen && messages[key].leg < leg && block.chainid == legChainId, "Mailbox: no such message");
        payload = messages[key].payload;
        delete messages[key];
        emit Taken(key);
    }

    function startLeg(uint256 index, bool isLast) external {
        (hasLaterLeg, leg) = (!isLast, index);
        legChainId = block.chainid;
    }

    /// @notice Forgets the bundle. Returns whether a message was left untaken, and the first leg that sent one.
    function endBundle() external returns (bool hasUntaken, uint256 sender) {
        for (uint256 i = 0; i < keys.length; i++) {
            Message storage message = messages[keys[i]];
            if (message.isOpen && (!hasUntaken || message.leg < sender)) (hasUntaken, sender) = (true, message.leg);
            delete messages[keys[i]];
        }
        delete keys;
        delete failure;
        (hasLaterLeg, leg) = (false, 0);
    }
}
