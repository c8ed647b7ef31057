// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CALLS} from "../ICalls.sol";

/// @notice The base of a contract that has an instance at the same address on several chains of a call group.
/// @dev After CREATE, an equal address would only prove the same deployer and nonce. The CREATE2 deployer makes the
/// address a hash of the code and the constructor's arguments, so the instances can trust each other.
abstract contract MultiChain {
    address private constant CREATE2_DEPLOYER = 0x4e59b44847b379578588920cA78FbF26c0B4956C;

    constructor() {
        require(msg.sender == CREATE2_DEPLOYER, "MultiChain: deploy with CREATE2");
    }

    /// @dev Admits only calls from the instance on the chain `chainId`.
    modifier onlyInstance(uint256 chainId) {
        address instance = chainId == block.chainid ? address(this) : CALLS.aliasOf(chainId, address(this));
        require(msg.sender == instance, "MultiChain: wrong caller");
        _;
    }

    /// @dev Calls the instance on the chain `chainId`, which may be this chain, and passes on its revert data.
    /// The function must return a value, because a call to an address without code succeeds too.
    function _callInstance(uint256 chainId, bytes memory data) internal {
        (bool isSuccess, bytes memory output) =
            chainId == block.chainid ? address(this).call(data) : (true, CALLS.call(chainId, address(this), data));
        if (!isSuccess) {
            assembly ("memory-safe") {
                revert(add(output, 32), mload(output))
            }
        }
        require(output.length != 0, "MultiChain: no instance on that chain");
    }
}
