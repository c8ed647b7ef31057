// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.28;

/// @notice A token that deducts a fee from each transfer, can block a recipient, and has no return values.
contract OddToken {
    uint256 private immutable feePercent;
    mapping(address owner => uint256) public balanceOf;
    mapping(address owner => mapping(address spender => uint256)) private allowance;
    address private blocked;

    constructor(address[] memory holders, uint256 balance, uint256 feePercent_) {
        feePercent = feePercent_;
        for (uint256 i = 0; i < holders.length; i++) {
            balanceOf[holders[i]] = balance;
        }
    }

    function setBlocked(address account) external {
        blocked = account;
    }

    function approve(address spender, uint256 amount) external {
        allowance[msg.sender][spender] = amount;
    }

    function transfer(address to, uint256 amount) external {
        _move(msg.sender, to, amount);
    }

    function transferFrom(address from, address to, uint256 amount) external {
        allowance[from][msg.sender] -= amount;
        _move(from, to, amount);
    }

    function _move(address from, address to, uint256 amount) private {
        require(to != blocked, "OddToken: blocked");
        balanceOf[from] -= amount;
        balanceOf[to] += amount - amount * feePercent / 100;
    }
}
