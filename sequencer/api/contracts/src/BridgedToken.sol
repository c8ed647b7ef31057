// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CALLS} from "./ICalls.sol";
import {MAILBOX} from "./IMailbox.sol";
import {Token} from "./Token.sol";

/// @notice An ERC-20 token that moves between rollups. `transferCrossChain` does that in one call. Rollups that cannot
/// call each other need a bundle, in which one leg calls `bridge` and a later one `claim`.
/// It has no owner. The executors of an external rollup can forge its messages, so a chain takes no more from another
/// chain than it has sent there. Outside a call group, tokens therefore move only from and to the home chain, which
/// issues them. Choose an embedded home, because a dishonest one can issue the whole supply to each of the other chains.
/// @dev The token trusts the contract at its own address on the other chains. After CREATE, an equal address would only
/// prove the same deployer and nonce, and that deployer could put any code there and mint at will. The constructor
/// therefore insists on the CREATE2 deployer, which makes the address a hash of this code and the constructor's
/// arguments. That argument holds only on chains that have the genuine predeploys, so the arguments list them.
contract BridgedToken is Token {
    address private constant CREATE2_DEPLOYER = 0x4e59b44847b379578588920cA78FbF26c0B4956C;

    mapping(uint256 => bool) public isKnownChain;
    /// @notice The most that `claim` accepts from a chain outside the call group. It is what this chain has sent there
    /// and not taken back. The home chain starts with the whole supply.
    mapping(uint256 chainId => uint256) public backing;

    /// @param chainIds All chains of the token. The first is its home chain, on which `holder` receives the supply.
    constructor(string memory name_, string memory symbol_, address holder, uint256 supply, uint256[] memory chainIds)
        Token(name_, symbol_, holder, block.chainid == chainIds[0] ? supply : 0)
    {
        require(msg.sender == CREATE2_DEPLOYER, "BridgedToken: deploy with CREATE2");
        for (uint256 i = 0; i < chainIds.length; i++) {
            isKnownChain[chainIds[i]] = true;
        }
        require(isKnownChain[block.chainid], "BridgedToken: unknown chain");
        if (block.chainid != chainIds[0]) backing[chainIds[0]] = supply;
    }

    /// @notice Moves the caller's tokens to `to` on the chain `chainId`, where they can be spent as soon as this returns.
    function transferCrossChain(uint256 chainId, address to, uint256 value) external {
        require(isKnownChain[chainId], "BridgedToken: unknown chain");
        _burn(msg.sender, value);
        bytes memory data = abi.encodeCall(this.receiveCrossChain, (block.chainid, to, value));
        // A call to an address without code succeeds, so only the answer proves that the tokens were minted.
        require(CALLS.call(chainId, address(this), data).length != 0, "BridgedToken: not deployed there");
    }

    /// @notice Mints what `transferCrossChain` has burned. Only this token on the chain `chainId` may call it.
    function receiveCrossChain(uint256 chainId, address to, uint256 value) external returns (bool) {
        require(isKnownChain[chainId], "BridgedToken: unknown chain");
        require(msg.sender == CALLS.aliasOf(chainId, address(this)), "BridgedToken: not the token");
        _mint(to, value);
        return true;
    }

    /// @notice Burns the caller's tokens for `to` on the chain `chainId`. The bundle aborts unless they are claimed.
    /// @param value The amount, or type(uint256).max for the whole balance, such as the output of an earlier swap.
    function bridge(uint256 chainId, address to, uint256 value) external {
        require(isKnownChain[chainId], "BridgedToken: unknown chain");
        if (value == type(uint256).max) value = balanceOf[msg.sender];
        _burn(msg.sender, value);
        backing[chainId] += value;
        MAILBOX.send(chainId, address(this), bytes32(uint256(uint160(to))), abi.encode(value));
    }

    /// @notice Mints the tokens that an earlier leg on the chain `chainId` burned for `to`. Anyone may call it.
    function claim(uint256 chainId, address to) external returns (uint256 value) {
        require(isKnownChain[chainId], "BridgedToken: unknown chain");
        value = abi.decode(MAILBOX.take(chainId, address(this), bytes32(uint256(uint160(to)))), (uint256));
        if (value <= backing[chainId]) {
            backing[chainId] -= value;
        } else {
            require(_canCall(chainId), "BridgedToken: more than was sent to that chain; go through the home chain");
        }
        _mint(to, value);
    }

    /// @dev Calls reach only chains that the validators execute, whose messages are always true. Such a chain needs no
    /// limit, and can hold more than its backing after `transferCrossChain`.
    function _canCall(uint256 chainId) private view returns (bool) {
        bytes memory data = abi.encodeCall(CALLS.staticcall, (chainId, address(0), ""));
        (bool isSuccess, bytes memory answer) = address(CALLS).staticcall(data);
        return isSuccess && answer.length != 0;
    }
}
