// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

contract Counter {
    uint256 public total;

    event Added(address indexed sender, uint256 amount, uint256 total);
    error TooLarge(uint256 amount);

    constructor(uint256 initial) {
        total = initial;
    }

    function add(uint256 amount) external {
        require(amount > 0, "amount is zero");
        if (amount > 100) revert TooLarge(amount);
        total += amount;
        emit Added(msg.sender, amount, total);
    }
}
