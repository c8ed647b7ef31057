// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.28;

import {Token} from "../Token.sol";

interface IFlashSwapper {
    /// @notice Runs after the pool has paid, and must approve `amountIn` of the other token to the pool.
    function onFlashSwap(uint256 amountOut, uint256 amountIn, bytes calldata data) external;
}

/// @notice A constant-product pool with a fee of 0.3 %, for examples and tests.
/// Its reserves are its token balances, so a transfer adds liquidity. Liquidity cannot be withdrawn, and tokens with
/// transfer hooks or transfer fees are not supported.
contract Pool {
    Token public immutable token0;
    Token public immutable token1;
    /// @dev While a flash swap is unpaid, the balances would give a wrong price.
    bool private transient isLending;

    event Swap(address indexed sender, address indexed to, Token tokenIn, uint256 amountIn, uint256 amountOut);

    constructor(Token token0_, Token token1_) {
        require(token0_ != token1_, "Pool: identical tokens");
        token0 = token0_;
        token1 = token1_;
    }

    function getReserves() external view returns (uint256 reserve0, uint256 reserve1) {
        return (token0.balanceOf(address(this)), token1.balanceOf(address(this)));
    }

    /// @notice Returns what `swap` would pay now.
    function getAmountOut(Token tokenIn, uint256 amountIn) public view returns (uint256) {
        (uint256 reserveIn, uint256 reserveOut) = _getReserves(tokenIn);
        return (997 * amountIn * reserveOut) / (1000 * reserveIn + 997 * amountIn);
    }

    /// @notice Takes `amountIn` from the caller, who must have approved it, and pays the other token to `to`.
    function swap(Token tokenIn, uint256 amountIn, uint256 minAmountOut, address to)
        external
        returns (uint256 amountOut)
    {
        amountOut = getAmountOut(tokenIn, amountIn);
        require(amountOut >= minAmountOut, "Pool: insufficient output");
        require(tokenIn.transferFrom(msg.sender, address(this), amountIn), "Pool: transfer failed");
        require(_getOther(tokenIn).transfer(to, amountOut), "Pool: transfer failed");
        emit Swap(msg.sender, to, tokenIn, amountIn, amountOut);
    }

    /// @notice Pays `amountOut` to the caller, calls its `onFlashSwap`, and only then takes the price.
    function flashSwap(Token tokenOut, uint256 amountOut, bytes calldata data) external {
        Token tokenIn = _getOther(tokenOut);
        (uint256 reserveIn, uint256 reserveOut) = _getReserves(tokenIn);
        require(amountOut < reserveOut, "Pool: insufficient liquidity");
        uint256 amountIn = (1000 * reserveIn * amountOut) / (997 * (reserveOut - amountOut)) + 1;
        isLending = true;
        require(tokenOut.transfer(msg.sender, amountOut), "Pool: transfer failed");
        IFlashSwapper(msg.sender).onFlashSwap(amountOut, amountIn, data);
        require(tokenIn.transferFrom(msg.sender, address(this), amountIn), "Pool: transfer failed");
        isLending = false;
        emit Swap(msg.sender, msg.sender, tokenIn, amountIn, amountOut);
    }

    function _getReserves(Token tokenIn) private view returns (uint256 reserveIn, uint256 reserveOut) {
        require(!isLending, "Pool: a flash swap is unpaid");
        (reserveIn, reserveOut) = (tokenIn.balanceOf(address(this)), _getOther(tokenIn).balanceOf(address(this)));
        require(reserveIn != 0 && reserveOut != 0, "Pool: no liquidity");
    }

    function _getOther(Token token) private view returns (Token) {
        require(token == token0 || token == token1, "Pool: unknown token");
        return token == token0 ? token1 : token0;
    }
}
