// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {Token} from "../Token.sol";

/// @notice A constant-product pool with a fee of 0.3 %, for examples and tests.
/// Its reserves are its token balances, so a transfer adds liquidity. Liquidity cannot be withdrawn, and tokens with
/// transfer hooks or transfer fees are not supported.
contract Pool {
    Token public immutable token0;
    Token public immutable token1;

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
        uint256 reserveIn = tokenIn.balanceOf(address(this));
        uint256 reserveOut = _getOther(tokenIn).balanceOf(address(this));
        require(reserveIn != 0 && reserveOut != 0, "Pool: no liquidity");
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

    function _getOther(Token token) private view returns (Token) {
        require(token == token0 || token == token1, "Pool: unknown token");
        return token == token0 ? token1 : token0;
    }
}
