// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CALLS} from "./ICalls.sol";
import {GATEWAY, IGateway, IGatewayRecipient, decodeAddress, encodeAddress} from "./IGateway.sol";

/// @notice An ERC-7786 gateway that delivers each message through a cross-chain call, so it needs no relayer.
contract Gateway is IGateway {
    uint256 private deliveries;

    function supportsAttribute(bytes4) external pure returns (bool) {
        return false;
    }

    function sendMessage(bytes calldata recipient, bytes calldata payload, bytes[] calldata attributes)
        external
        payable
        returns (bytes32)
    {
        if (attributes.length != 0) revert UnsupportedAttribute(bytes4(attributes[0]));
        require(msg.value == 0, "Gateway: ether cannot cross chains");
        emit MessageSent(0, encodeAddress(block.chainid, msg.sender), recipient, payload, 0, new bytes[](0));
        _send(recipient, payload);
        return 0;
    }

    /// @notice Hands a message to its recipient. Only the gateway of the chain `chainId` may call it.
    function deliver(uint256 chainId, address sender, IGatewayRecipient recipient, bytes calldata payload)
        external
        returns (bytes32 receiveId)
    {
        require(msg.sender == CALLS.aliasOf(chainId, address(GATEWAY)), "Gateway: not a gateway");
        require(address(recipient).code.length != 0, "Gateway: the recipient has no code");
        receiveId = keccak256(abi.encode(block.chainid, ++deliveries));
        bytes4 answer = recipient.receiveMessage(receiveId, encodeAddress(chainId, sender), payload);
        require(answer == recipient.receiveMessage.selector, "Gateway: the recipient refused");
    }

    function _send(bytes calldata recipient, bytes calldata payload) private {
        (uint256 chainId, address to) = decodeAddress(recipient);
        bytes memory data = abi.encodeCall(this.deliver, (block.chainid, msg.sender, IGatewayRecipient(to), payload));
        // A call to an address without code succeeds, so only the answer proves the delivery.
        require(CALLS.call(chainId, address(GATEWAY), data).length != 0, "Gateway: not deployed there");
    }
}
