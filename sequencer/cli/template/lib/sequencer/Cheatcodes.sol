// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @dev The cheatcodes that this library needs. They are declared here so that it does not depend on forge-std.
interface Cheatcodes {
    function activeFork() external view returns (uint256);
    function allowCheatcodes(address account) external;
    function createSelectFork(string calldata url) external returns (uint256);
    function envOr(string calldata name, string calldata defaultValue) external view returns (string memory);
    function etch(address target, bytes calldata code) external;
    function getChainId() external view returns (uint256);
    function makePersistent(address account) external;
    function prank(address sender, address origin) external;
    function revertToState(uint256 snapshot) external returns (bool);
    function selectFork(uint256 fork) external;
    function snapshotState() external returns (uint256);
    function startPrank(address sender, address origin) external;
    function stopPrank() external;
}

Cheatcodes constant CHEATS = Cheatcodes(address(uint160(uint256(keccak256("hevm cheat code")))));
