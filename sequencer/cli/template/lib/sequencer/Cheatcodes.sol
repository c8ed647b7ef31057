// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @dev The cheatcodes that this library needs. They are declared here so that it does not depend on forge-std.
interface Cheatcodes {
    enum CallerMode {
        None,
        Broadcast,
        RecurrentBroadcast,
        Prank,
        RecurrentPrank
    }

    enum ForgeContext {
        TestGroup,
        Test,
        Coverage,
        Snapshot,
        ScriptGroup
    }

    function activeFork() external view returns (uint256);
    function allowCheatcodes(address account) external;
    function createSelectFork(string calldata url) external returns (uint256);
    function deal(address account, uint256 balance) external;
    function deriveKey(string calldata mnemonic, uint32 index) external pure returns (uint256);
    function envOr(string calldata name, string calldata defaultValue) external view returns (string memory);
    function envOr(string calldata name, uint256 defaultValue) external view returns (uint256);
    function etch(address target, bytes calldata code) external;
    function expectCall(address callee, bytes calldata data) external;
    function getBlockTimestamp() external view returns (uint256);
    function getChainId() external view returns (uint256);
    function getNonce(address account) external view returns (uint64);
    function isContext(ForgeContext context) external view returns (bool);
    function isPersistent(address account) external view returns (bool);
    function load(address target, bytes32 slot) external view returns (bytes32);
    function makePersistent(address account) external;
    function prank(address sender, address origin) external;
    function readCallers() external view returns (CallerMode mode, address sender, address origin);
    function revertToState(uint256 snapshot) external returns (bool);
    function rpc(string calldata method, string calldata params) external returns (bytes memory);
    function selectFork(uint256 fork) external;
    function setNonce(address account, uint64 nonce) external;
    function snapshotState() external returns (uint256);
    function startBroadcast(uint256 privateKey) external;
    function startPrank(address sender, address origin) external;
    function stopBroadcast() external;
    function stopPrank() external;
    function store(address target, bytes32 slot, bytes32 value) external;
    function toString(address value) external pure returns (string memory);
    function toString(bytes calldata value) external pure returns (string memory);
    function unixTime() external view returns (uint256 milliseconds);
    function warp(uint256 timestamp) external;
}

Cheatcodes constant CHEATS = Cheatcodes(address(uint160(uint256(keccak256("hevm cheat code")))));
address constant CONSOLE = address(uint160(uint88(bytes11("console.log"))));
address constant CREATE2_DEPLOYER = 0x4e59b44847b379578588920cA78FbF26c0B4956C;

/// @notice Returns the URL of a rollup, such as "evm-a", of the node at $SEQUENCER_RPC or of the default devnet.
function getRpcUrl(string memory rollup) view returns (string memory) {
    return string.concat(CHEATS.envOr("SEQUENCER_RPC", string("http://127.0.0.1:8600")), "/evm/", rollup);
}

/// @dev Reverts, and fails the test even if the revert is caught or expected. No revert undoes a console log or the
/// expectation of a call, and this call never comes.
function failTest(string memory problem) {
    CHEATS.expectCall(address(0xfa11ed), "");
    string memory message = string.concat("CrossChainTest: ", problem);
    (bool isLogged,) = CONSOLE.staticcall(abi.encodeWithSignature("log(string)", message));
    assert(isLogged);
    revert(message);
}
