// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {BridgedToken} from "../BridgedToken.sol";
import {CALLS} from "../ICalls.sol";
import {IFlashSwapper, Pool} from "./Pool.sol";

/// @notice Borrows gold from the pool on one chain, sells it to the pool on another, and repays in dollars.
/// @dev This contract, the pool and the tokens have the same addresses on both chains. It holds nothing between
/// transactions, so anyone may use it.
contract FlashSwap is IFlashSwapper {
    Pool private immutable pool;
    BridgedToken private immutable gold;
    BridgedToken private immutable dollar;

    error CannotRepay(uint256 proceeds, uint256 debt);

    constructor(Pool pool_, BridgedToken gold_, BridgedToken dollar_) {
        (pool, gold, dollar) = (pool_, gold_, dollar_);
    }

    /// @notice Borrows `amount` of gold here, sells it on the chain `chainId`, and pays the profit to the caller.
    function trade(uint256 chainId, uint256 amount) external returns (uint256 profit) {
        pool.flashSwap(gold, amount, abi.encode(chainId));
        profit = dollar.balanceOf(address(this));
        dollar.transfer(msg.sender, profit);
    }

    function onFlashSwap(uint256 amount, uint256 debt, bytes calldata data) external {
        require(msg.sender == address(pool), "FlashSwap: not the pool");
        uint256 chainId = abi.decode(data, (uint256));
        gold.transferCrossChain(chainId, address(this), amount);
        bytes memory result = CALLS.call(chainId, address(this), abi.encodeCall(this.sell, (block.chainid, amount)));
        uint256 proceeds = abi.decode(result, (uint256));
        // This also undoes the sale on the other chain.
        if (proceeds < debt) revert CannotRepay(proceeds, debt);
        dollar.approve(address(pool), debt);
    }

    /// @notice Sells gold for this contract on the chain `chainId`, and sends the dollars there.
    function sell(uint256 chainId, uint256 amount) external returns (uint256 proceeds) {
        require(msg.sender == CALLS.aliasOf(chainId, address(this)), "FlashSwap: not this contract");
        gold.approve(address(pool), amount);
        proceeds = pool.swap(gold, amount, 0, address(this));
        dollar.transferCrossChain(chainId, address(this), proceeds);
    }
}
