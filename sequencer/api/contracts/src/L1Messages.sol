// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.27;

import {Settlement} from "./Settlement.sol";

L1Messages constant L1_MESSAGES = L1Messages(address(0xb0d9));

/// @notice Lets a contract on an embedded EVM rollup exchange L1 messages with an `L1Messenger` on the L1. An L1 message
/// is a hash with a sender and a recipient. It runs no code, and its recipient consumes it in a later transaction.
/// A rollup gets this contract with its first message from the L1, whoever sends it. Until then, calls to it revert.
/// @dev Each message is a storage slot, which nodes turn into a leaf of every checkpoint (specs/extensions/bridge/l1-inbox.md).
/// The compiled code is part of the protocol.
contract L1Messages {
    error MessageAlreadySent();
    error UnknownMessage();

    /// @notice Send a message to a contract on the L1, which can consume it from the next checkpoint on.
    /// @dev The recipient consumes equal messages only once, so `message` should cover a nonce or a running total.
    function send(address recipient, bytes32 message) external {
        require(!_swap(computeSlotToL1(msg.sender, recipient, message), true), MessageAlreadySent());
    }

    /// @notice Leave a message of the caller out of future checkpoints, and free its state.
    /// @dev The recipient may have consumed it, or may still do so with an earlier checkpoint. Refund nothing for it.
    function retract(address recipient, bytes32 message) external {
        require(_swap(computeSlotToL1(msg.sender, recipient, message), false), UnknownMessage());
    }

    /// @notice Consume a message that `sender` on the L1 has sent to the caller. Reverts if there is none.
    /// @param index The message's index in the inbox, which `L1Messenger._sendMessage` returns.
    function consume(uint64 index, address sender, bytes32 message) external {
        require(_swap(computeSlotFromL1(index, sender, msg.sender, message), false), UnknownMessage());
    }

    function _swap(bytes32 slot, bool isSet) private returns (bool wasSet) {
        assembly ("memory-safe") {
            wasSet := sload(slot)
            sstore(slot, isSet)
        }
    }
}

/// @notice The base of a contract on the L1 that exchanges messages with contracts on embedded EVM rollups.
/// @dev A `path` is that of the one claim which `seq_getClaims` returns for the epoch of the latest checkpoint, if its
/// `payee` is the last 20 bytes of the message's id.
abstract contract L1Messenger {
    uint8 private constant DEPOSIT_ENTRY = 1;
    uint8 private constant WITHDRAWAL_CLAIM = 1;
    uint64 private constant MESSAGE_GWEI = 1;

    Settlement public immutable settlement;
    /// @notice Whether this contract has consumed or reclaimed the message with this id.
    mapping(bytes32 id => bool) public isMessageSpent;

    error MessageNotProven();
    error MessageAlreadySpent();

    constructor(Settlement settlement_) {
        settlement = settlement_;
    }

    /// @notice The current price of sending one message, in wei.
    function messageFee() public view returns (uint256) {
        return settlement.depositFee() + MESSAGE_GWEI * 1 gwei;
    }

    /// @notice The id of a message from `sender` on a rollup to this contract.
    function incomingMessageId(uint32 rollup, address sender, bytes32 message) public view returns (bytes32) {
        return keccak256(abi.encodePacked(rollup, computeSlotToL1(sender, address(this), message)));
    }

    /// @notice The id of a message from this contract to `recipient` on a rollup.
    function outgoingMessageId(uint64 index, uint32 rollup, address recipient, bytes32 message)
        public
        view
        returns (bytes32)
    {
        return keccak256(abi.encodePacked(rollup, computeSlotFromL1(index, address(this), recipient, message)));
    }

    /// @dev Sends a message and returns its index in the inbox. This contract pays `messageFee()` from its balance, so
    /// collect that from the caller. Allow only embedded EVM rollups that are running: a message to any other is lost.
    function _sendMessage(uint32 rollup, address recipient, bytes32 message) internal returns (uint64 index) {
        index = settlement.inboxCount();
        settlement.deposit{value: messageFee()}(rollup, computeDepositRecipient(recipient, message), MESSAGE_GWEI);
    }

    /// @dev Consumes a message from `sender` on a rollup, also after a freeze. It succeeds once for each message.
    function _consumeMessage(uint32 rollup, address sender, bytes32 message, Settlement.Sibling[] calldata path)
        internal
    {
        bytes32 id = incomingMessageId(rollup, sender, message);
        require(_isInCheckpoint(id, path), MessageNotProven());
        _spendMessage(id);
    }

    /// @dev After a freeze, proves that a message of this contract was unconsumed at the last checkpoint. It succeeds
    /// once for each message. A message that the checkpoint does not cover needs no path.
    function _reclaimMessage(
        uint64 index,
        uint32 rollup,
        address recipient,
        bytes32 message,
        Settlement.Sibling[] calldata path
    ) internal {
        require(settlement.isFrozen(), Settlement.NotFrozen());
        bytes32 id = outgoingMessageId(index, rollup, recipient, message);
        if (index < settlement.consumedCount()) {
            require(_isInCheckpoint(id, path), MessageNotProven());
        } else {
            require(_isInInbox(index, rollup, computeDepositRecipient(recipient, message)), MessageNotProven());
        }
        _spendMessage(id);
    }

    function _spendMessage(bytes32 id) private {
        require(!isMessageSpent[id], MessageAlreadySpent());
        isMessageSpent[id] = true;
    }

    function _isInInbox(uint64 index, uint32 rollup, bytes32 depositRecipient) private view returns (bool) {
        bytes memory entry = abi.encodePacked(DEPOSIT_ENTRY, address(this), rollup, depositRecipient, MESSAGE_GWEI);
        (bytes32 hashBefore,) = settlement.inboxAt(index);
        (bytes32 hashAfter,) = settlement.inboxAt(index + 1);
        return hashAfter == keccak256(abi.encodePacked(hashBefore, keccak256(entry)));
    }

    function _isInCheckpoint(bytes32 id, Settlement.Sibling[] calldata path) private view returns (bool) {
        uint128 sum = 0;
        bytes32 digest = sha256(abi.encodePacked(uint8(0), WITHDRAWAL_CLAIM, id, uint160(uint256(id)), sum));
        for (uint256 i = 0; i < path.length; i++) {
            Settlement.Sibling calldata sibling = path[i];
            digest = sibling.isLeft
                ? sha256(abi.encodePacked(uint8(1), sibling.digest, sibling.sum, digest, sum))
                : sha256(abi.encodePacked(uint8(1), digest, sum, sibling.digest, sibling.sum));
            sum += sibling.sum;
        }
        return keccak256(abi.encode(digest, sum)) == settlement.treeHash();
    }
}

/// @dev Returns the recipient field of the deposit that carries a message. Its first bit is set, so it is no address.
function computeDepositRecipient(address recipient, bytes32 message) pure returns (bytes32) {
    return keccak256(abi.encode(recipient, message)) | bytes32(uint256(1) << 255);
}

/// @dev Returns the storage slot of a message from the L1. The index tells equal messages apart.
function computeSlotFromL1(uint64 index, address sender, address recipient, bytes32 message) pure returns (bytes32) {
    return keccak256(abi.encodePacked(index, sender, computeDepositRecipient(recipient, message)));
}

/// @dev Returns the storage slot of a message to the L1. It hashes 96 bytes instead of 60, so the directions share none.
function computeSlotToL1(address sender, address recipient, bytes32 message) pure returns (bytes32) {
    return keccak256(abi.encode(sender, recipient, message));
}
