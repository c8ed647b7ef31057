// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @notice Passes messages from one leg of a bundle to later legs (A35 in specs/extensions/ethereum/evm.md).
/// A bundle aborts unless every message is taken, so a sender can rely on the receiver having accepted its message.
/// A bundle may send 16 messages of up to 4,096 bytes each.
interface IMailbox {
    /// @dev The key is keccak256(abi.encode(sourceChain, sender, destinationChain, receiver, topic)).
    event Sent(bytes32 indexed key, bytes payload, address sender, uint256 chainId, address receiver, bytes32 topic);
    event Taken(bytes32 indexed key);

    /// @notice Sends a message that only `receiver` on the chain `chainId` can take, in a later leg.
    /// The bundle aborts if a message with the same key is still waiting.
    function send(uint256 chainId, address receiver, bytes32 topic, bytes calldata payload) external;

    /// @notice Removes and returns the message that `sender` on the chain `chainId` sent to the caller in an earlier
    /// leg. Reverts if there is none.
    function take(uint256 chainId, address sender, bytes32 topic) external returns (bytes memory payload);
}

// The genesis of every embedded EVM rollup has the mailbox at this address.
IMailbox constant MAILBOX = IMailbox(address(0xb0d2));
