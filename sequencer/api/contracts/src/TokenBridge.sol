// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CALLS} from "./ICalls.sol";

/// @notice The functions by which an ERC-7802 token lets a bridge move it, and ERC-165.
interface IBridgeable {
    function crosschainMint(address to, uint256 value) external;
    function crosschainBurn(address from, uint256 value) external;
    function supportsInterface(bytes4 id) external view returns (bool);
}

// The genesis of every embedded EVM rollup has the bridge at this address.
TokenBridge constant TOKEN_BRIDGE = TokenBridge(address(0xb0d7));

/// @notice Moves any ERC-7802 token that lets `TOKEN_BRIDGE` mint and burn. It has no owner and no storage.
/// @dev A token that allows this trusts the contract at its own address on every chain of the call group. It should
/// therefore be deployed through the CREATE2 deployer, so that nobody can put other code there.
contract TokenBridge {
    bytes4 private constant ERC7802 = IBridgeable.crosschainMint.selector ^ IBridgeable.crosschainBurn.selector;

    event Sent(IBridgeable indexed token, address indexed from, address indexed to, uint256 value, uint256 toChainId);
    event Received(
        IBridgeable indexed token, address indexed from, address indexed to, uint256 value, uint256 fromChainId
    );

    /// @notice Burns the caller's tokens, and mints those at the same address on the chain `chainId` for `to`.
    function transferCrossChain(IBridgeable token, uint256 chainId, address to, uint256 value) external {
        _requireBridgeable(token);
        token.crosschainBurn(msg.sender, value);
        emit Sent(token, msg.sender, to, value, chainId);
        bytes memory data = abi.encodeCall(this.receiveCrossChain, (token, block.chainid, msg.sender, to, value));
        // A call to an address without code succeeds, so only the answer proves that the tokens were minted.
        require(CALLS.call(chainId, address(TOKEN_BRIDGE), data).length != 0, "TokenBridge: not deployed there");
    }

    /// @notice Mints what `transferCrossChain` has burned. Only the bridge of the chain `chainId` may call it.
    function receiveCrossChain(IBridgeable token, uint256 chainId, address from, address to, uint256 value)
        external
        returns (bool)
    {
        require(msg.sender == CALLS.aliasOf(chainId, address(TOKEN_BRIDGE)), "TokenBridge: not a bridge");
        _requireBridgeable(token);
        token.crosschainMint(to, value);
        emit Received(token, from, to, value, chainId);
        return true;
    }

    /// @dev The fallback function of another contract could accept a burn or a mint without doing anything.
    function _requireBridgeable(IBridgeable token) private view {
        (bool success, bytes memory answer) =
            address(token).staticcall(abi.encodeCall(token.supportsInterface, (ERC7802)));
        require(success && bytes32(answer) == bytes32(uint256(1)), "TokenBridge: not an ERC-7802 token");
    }
}
