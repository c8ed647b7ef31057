// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.27;

import {BridgedToken} from "../BridgedToken.sol";
import {Token} from "../Token.sol";

/// @notice The function of Uniswap v2's router that sells an exact amount.
interface IRouter {
    function swapExactTokensForTokens(uint256 amount, uint256 minimum, address[] calldata path, address to, uint256 until)
        external
        returns (uint256[] memory amounts);
}

/// @notice Buys a token on one rollup and sells it on another, in two legs of a bundle. It works on every kind of
/// Ethereum rollup, and must have the same address on both.
contract Arbitrage {
    IRouter private immutable router;
    Token private immutable cash;

    error Unprofitable(uint256 proceeds, uint256 minimum);

    constructor(IRouter router_, Token cash_) {
        router = router_;
        cash = cash_;
    }

    /// @notice Spends `stake` of the caller's cash on `token`, and sends whatever that buys to the chain `chainId`.
    function buy(BridgedToken token, uint256 stake, uint256 chainId) external {
        cash.transferFrom(msg.sender, address(this), stake);
        uint256 bought = _swap(cash, token, stake, address(this));
        token.bridge(chainId, address(this), bought);
    }

    /// @notice Sells what `buy` has sent from the chain `chainId`. The bundle aborts unless the caller gets `minimum`.
    function sell(BridgedToken token, uint256 minimum, uint256 chainId) external {
        uint256 bought = token.claim(chainId, address(this));
        uint256 proceeds = _swap(token, cash, bought, msg.sender);
        require(proceeds >= minimum, Unprofitable(proceeds, minimum));
    }

    function _swap(Token sold, Token wanted, uint256 amount, address to) private returns (uint256) {
        address[] memory path = new address[](2);
        path[0] = address(sold);
        path[1] = address(wanted);
        sold.approve(address(router), amount);
        return router.swapExactTokensForTokens(amount, 0, path, to, block.timestamp)[1];
    }
}
