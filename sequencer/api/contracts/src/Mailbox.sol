// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {IMailbox} from "./IMailbox.sol";

/// @notice The contract side of sequencer/vm/extensions/ethereum/mailbox.py.
/// @dev The node reads this contract's logs after each leg, and fills its transient storage before the next one.
/// Slot `key` holds the payload's length plus one, and the following slots hold the payload. Slot 0 is set unless this
/// is the last leg. A copy of this code at another address, or a delegatecall to it, has neither effect.
contract Mailbox is IMailbox {
    function send(uint256 chainId, address receiver, bytes32 topic, bytes calldata payload) external {
        bool hasLaterLeg;
        assembly ("memory-safe") {
            hasLaterLeg := tload(0)
        }
        // The message would abort the whole transaction, whereas a caller can catch a revert.
        require(hasLaterLeg, "Mailbox: no later leg can take the message; send it in a bundle");
        bytes32 key = keccak256(abi.encode(block.chainid, msg.sender, chainId, receiver, topic));
        emit Sent(key, payload, msg.sender, chainId, receiver, topic);
    }

    function take(uint256 chainId, address sender, bytes32 topic) external returns (bytes memory payload) {
        bytes32 key = keccak256(abi.encode(chainId, sender, block.chainid, msg.sender, topic));
        uint256 lengthPlusOne;
        assembly ("memory-safe") {
            lengthPlusOne := tload(key)
            tstore(key, 0)
        }
        require(lengthPlusOne != 0, "Mailbox: no such message");
        payload = new bytes(lengthPlusOne - 1);
        for (uint256 word = 1; 32 * (word - 1) < payload.length; word++) {
            assembly ("memory-safe") {
                mstore(add(payload, mul(word, 32)), tload(add(key, word)))
            }
        }
        emit Taken(key);
    }
}
