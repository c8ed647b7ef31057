// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CALLS} from "./ICalls.sol";

/// @notice A counter that has the same address on several chains.
contract Counter {
    uint256 public total;

    event Added(uint256 amount, uint256 total);

    error NothingToAdd();
    error BelowMinimum(uint256 total, uint256 minimum);

    function add(uint256 amount) external returns (uint256) {
        if (amount == 0) revert NothingToAdd();
        total += amount;
        emit Added(amount, total);
        return total;
    }

    /// @notice Adds to the counter on another chain. A new total below `minimum` reverts, which undoes the addition.
    function addOn(uint256 chainId, uint256 amount, uint256 minimum) external {
        bytes memory result = CALLS.call(chainId, address(this), abi.encodeCall(this.add, (amount)));
        uint256 remoteTotal = abi.decode(result, (uint256));
        if (remoteTotal < minimum) revert BelowMinimum(remoteTotal, minimum);
    }
}
