// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CALLS} from "./ICalls.sol";

/// @notice A counter that has the same address on several chains.
contract Counter {
    uint256 public total;

    function add(uint256 amount) external returns (uint256) {
        return total += amount;
    }

    /// @notice Adds to the counter on another chain. A new total below `minimum` reverts, which undoes the addition.
    function addOn(uint256 chainId, uint256 amount, uint256 minimum) external {
        bytes memory result = CALLS.call(chainId, address(this), abi.encodeCall(this.add, (amount)));
        require(abi.decode(result, (uint256)) >= minimum, "Counter: below the minimum");
    }
}
