// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {IMailbox} from "./IMailbox.sol";

/// @notice The mailbox of a rollup that an unmodified execution client runs (A38f in specs/extensions/execution-clients/execution-clients.md).
/// @dev Such a client cannot undo a transaction whose message nobody takes, and cannot be handed transient storage.
/// Executors therefore insert transactions of the courier before a leg, which permit what it sends and store what it
/// can take. A bundle commits only if it uses all of that, so the storage is empty between bundles.
/// Slot `key` holds the payload's length plus one, and the following slots hold the payload.
contract GethMailbox is IMailbox {
    /// @dev Its key is public, and validators refuse every transaction that it signs.
    address private constant COURIER = 0x2Bc4b234cCF0121B5498Fa11f4f60c931d01d8Cf;

    /// @dev The number of messages that the current leg has yet to send.
    uint256 private permitted;

    function permit(uint256 count) external {
        require(msg.sender == COURIER, "Mailbox: not the courier");
        permitted = count;
    }

    function deliver(bytes32 key, bytes calldata payload) external {
        require(msg.sender == COURIER, "Mailbox: not the courier");
        assembly ("memory-safe") {
            sstore(key, add(payload.length, 1))
        }
        for (uint256 word = 0; 32 * word < payload.length; word++) {
            assembly ("memory-safe") {
                sstore(add(key, add(word, 1)), calldataload(add(payload.offset, mul(word, 32))))
            }
        }
    }

    function send(uint256 chainId, address receiver, bytes32 topic, bytes calldata payload) external {
        // The base fee of a block is never zero, so only simulations and gas estimates have no gas price.
        require(permitted != 0 || tx.gasprice == 0, "Mailbox: undeclared message");
        unchecked {
            permitted--;
        }
        bytes32 key = keccak256(abi.encode(block.chainid, msg.sender, chainId, receiver, topic));
        emit Sent(key, payload, msg.sender, chainId, receiver, topic);
    }

    function take(uint256 chainId, address sender, bytes32 topic) external returns (bytes memory payload) {
        bytes32 key = keccak256(abi.encode(chainId, sender, block.chainid, msg.sender, topic));
        uint256 lengthPlusOne;
        assembly ("memory-safe") {
            lengthPlusOne := sload(key)
            sstore(key, 0)
        }
        require(lengthPlusOne != 0, "Mailbox: no such message");
        payload = new bytes(lengthPlusOne - 1);
        for (uint256 word = 1; 32 * (word - 1) < payload.length; word++) {
            assembly ("memory-safe") {
                mstore(add(payload, mul(word, 32)), sload(add(key, word)))
                sstore(add(key, word), 0)
            }
        }
        emit Taken(key);
    }
}
