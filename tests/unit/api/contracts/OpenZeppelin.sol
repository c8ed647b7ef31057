// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.28;

import {BridgeERC7802} from "@openzeppelin/contracts/crosschain/bridges/BridgeERC7802.sol";
import {CrosschainLinked} from "@openzeppelin/contracts/crosschain/CrosschainLinked.sol";
import {ERC20} from "@openzeppelin/contracts/token/ERC20/ERC20.sol";
import {ERC20Bridgeable} from "@openzeppelin/contracts/token/ERC20/extensions/draft-ERC20Bridgeable.sol";

/// @notice OpenZeppelin's token. It trusts the given bridge, and a `LinkedBridge` of its own.
contract BridgeableToken is ERC20Bridgeable {
    address private immutable linkedBridge;
    address private immutable otherBridge;

    constructor(address holder, uint256 supply, address gateway, address otherBridge_) ERC20("Gold", "GLD") {
        (linkedBridge, otherBridge) = (address(new LinkedBridge(this, gateway)), otherBridge_);
        _mint(holder, supply);
    }

    function _checkTokenBridge(address caller) internal view override {
        require(caller == linkedBridge || caller == otherBridge, "not a bridge");
    }
}

/// @notice OpenZeppelin's bridge, whose counterpart has the same address on the other one of the chains 901 and 902.
contract LinkedBridge is BridgeERC7802 {
    constructor(BridgeableToken token_, address gateway) BridgeERC7802(token_) CrosschainLinked(new Link[](0)) {
        uint16 other = block.chainid == 901 ? 902 : 901;
        _setLink(gateway, abi.encodePacked(hex"0001000002", other, hex"14", address(this)), false);
    }
}
