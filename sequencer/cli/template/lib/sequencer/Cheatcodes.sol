// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @dev The cheatcodes that this library needs. They are declared here so that it does not depend on forge-std.
interface Cheatcodes {
    function activeFork() external view returns (uint256);
    function allowCheatcodes(address account) external;
    function createSelectFork(string calldata url) external returns (uint256);
    function envOr(string calldata name, string calldata defaultValue) external view returns (string memory);
    function etch(address target, bytes calldata code) external;
    function expectCall(address callee, bytes calldata data) external;
    function getBlockTimestamp() external view returns (uint256);
    function getChainId() external view returns (uint256);
    function getNonce(address account) external view returns (uint64);
    function load(address target, bytes32 slot) external view returns (bytes32);
    function makePersistent(address account) external;
    function prank(address sender, address origin) external;
    function revertToState(uint256 snapshot) external returns (bool);
    function rpc(string calldata method, string calldata params) external returns (bytes memory);
    function selectFork(uint256 fork) external;
    function setNonce(address account, uint64 nonce) external;
    function snapshotState() external returns (uint256);
    function startPrank(address sender, address origin) external;
    function stopPrank() external;
    function store(address target, bytes32 slot, bytes32 value) external;
    function toString(address value) external pure returns (string memory);
    function toString(bytes calldata value) external pure returns (string memory);
    function warp(uint256 timestamp) external;
}

Cheatcodes constant CHEATS = Cheatcodes(address(uint160(uint256(keccak256("hevm cheat code")))));
address constant CONSOLE = address(uint160(uint88(bytes11("console.log"))));

/// @dev Reverts, and fails the test even if the revert is caught or expected. No revert undoes a console log or the
/// expectation of a call, and this call never comes.
function failTest(string memory problem) {
    string memory message = string.concat("CrossChainTest: ", problem);
    (bool isLogged,) = CONSOLE.staticcall(abi.encodeWithSignature("log(string)", message));
    assert(isLogged);
    CHEATS.expectCall(address(0xfa11ed), "");
    revert(message);
}
