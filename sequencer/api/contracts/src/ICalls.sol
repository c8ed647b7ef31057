// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @notice Calls contracts on the other chains of a call group within the current transaction (A45 in specs/extensions/ethereum/evm.md).
/// The target sees the caller's alias as `msg.sender`. If any enclosing call fails, the effects on all chains are undone.
/// Ether cannot be attached.
interface ICalls {
    /// @notice Calls `target` on the chain `chainId` and returns its output, or reverts with the target's revert data.
    /// As on one chain, a call to an address without code succeeds.
    function call(uint256 chainId, address target, bytes calldata data) external returns (bytes memory);

    /// @notice Like `call`, but nothing may be changed on any chain.
    function staticcall(uint256 chainId, address target, bytes calldata data) external view returns (bytes memory);

    /// @notice Returns the address that stands for `account` of the chain `chainId` on all other chains.
    function aliasOf(uint256 chainId, address account) external pure returns (address);

    /// @notice Deploys a proxy at the alias of `target`, unless there is one. A call to the proxy calls `target` in the
    /// name of the proxy's caller, so the proxy can be cast to the target's interface. Anyone may deploy it.
    function deployProxy(uint256 chainId, address target) external returns (address proxy);
}

// The genesis of every embedded EVM rollup has the contract at this address.
ICalls constant CALLS = ICalls(address(0xb0d3));
