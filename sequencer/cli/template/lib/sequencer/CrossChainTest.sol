// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CHEATS} from "./Cheatcodes.sol";
import {TestMailbox} from "./TestMailbox.sol";
import {TestSwitch} from "./TestSwitch.sol";

/// @notice A base for tests that run cross-chain calls and bundles on forks of a node's EVM chains. Nothing is sent to
/// the node.
/// @dev Unlike on a node, legs use no nonces, pay for no gas, and may see the transient storage of earlier legs.
/// TestSwitch.sol lists the differences of cross-chain calls.
abstract contract CrossChainTest {
    struct Leg {
        uint256 chainId;
        address from;
        address to;
        uint256 value;
        bytes data;
    }

    struct Outcome {
        bool isCommitted;
        /// REVERT, UNTAKEN_MESSAGE, DUPLICATE_MESSAGE or MESSAGE_LIMIT, or an empty string after a commit.
        string reason;
        /// The index of the leg that caused an abort.
        uint256 failedLeg;
        /// What each leg returned or reverted with.
        bytes[] outputs;
    }

    TestSwitch private constant TEST_SWITCH = TestSwitch(address(0xb0d4));
    TestMailbox private constant TEST_MAILBOX = TestMailbox(address(0xb0d2));
    address private constant DEPLOYER = 0x4e59b44847b379578588920cA78FbF26c0B4956C;
    uint256 private constant MAX_LEGS = 16;

    uint256[] private chainIds;
    mapping(uint256 => uint256) private forksPlusOne;
    Leg[] private queuedLegs;

    /// @notice Forks and selects a rollup, such as "evm-a", of the node at $SEQUENCER_RPC or of the default devnet.
    function addChain(string memory rollup) internal returns (uint256 chainId) {
        string memory node = CHEATS.envOr("SEQUENCER_RPC", string("http://127.0.0.1:8600"));
        uint256 fork = CHEATS.createSelectFork(string.concat(node, "/evm/", rollup));
        chainId = CHEATS.getChainId();
        require(forksPlusOne[chainId] == 0, "CrossChainTest: chain added twice");
        forksPlusOne[chainId] = fork + 1;
        chainIds.push(chainId);
        CHEATS.etch(address(TEST_MAILBOX), type(TestMailbox).runtimeCode);
        CHEATS.makePersistent(address(TEST_MAILBOX));
        CHEATS.etch(address(TEST_SWITCH), type(TestSwitch).runtimeCode);
        CHEATS.allowCheatcodes(address(TEST_SWITCH));
        CHEATS.makePersistent(address(TEST_SWITCH));
        TEST_SWITCH.connect(chainId, fork);
    }

    /// @notice Makes the test's own calls go to this chain.
    function selectChain(uint256 chainId) internal {
        TEST_SWITCH.requireCompleteCalls(chainIds);
        _select(chainId);
    }

    function _select(uint256 chainId) private {
        require(forksPlusOne[chainId] != 0, "CrossChainTest: unknown chain; call addChain");
        CHEATS.selectFork(forksPlusOne[chainId] - 1);
    }

    /// @notice Creates a contract at the same address on every chain, through the CREATE2 deployer.
    function deployOnAllChains(bytes32 salt, bytes memory initcode) internal returns (address created) {
        uint256 selected = CHEATS.activeFork();
        for (uint256 i = 0; i < chainIds.length; i++) {
            _select(chainIds[i]);
            (bool success, bytes memory output) = DEPLOYER.call(bytes.concat(salt, initcode));
            require(success, "CrossChainTest: the constructor reverted, or the salt is in use");
            created = address(bytes20(output));
        }
        CHEATS.selectFork(selected);
    }

    /// @notice Appends a call to the next bundle.
    function addLeg(uint256 chainId, address from, address to, bytes memory data) internal {
        addLeg(chainId, from, to, 0, data);
    }

    function addLeg(uint256 chainId, address from, address to, uint256 value, bytes memory data) internal {
        require(queuedLegs.length < MAX_LEGS, "CrossChainTest: a bundle has at most 16 legs");
        queuedLegs.push(Leg(chainId, from, to, value, data));
    }

    /// @notice Runs the added legs in order. An abort undoes them on all chains. The selected chain stays selected.
    function sendBundle() internal returns (Outcome memory outcome) {
        Leg[] memory legs = queuedLegs;
        require(legs.length != 0, "CrossChainTest: no legs; call addLeg");
        delete queuedLegs;
        uint256 selected = CHEATS.activeFork();
        // A snapshot covers only the selected fork.
        uint256[] memory snapshots = new uint256[](chainIds.length);
        for (uint256 i = 0; i < snapshots.length; i++) {
            _select(chainIds[i]);
            snapshots[i] = CHEATS.snapshotState();
        }
        outcome = _runLegs(legs);
        for (uint256 i = 0; !outcome.isCommitted && i < snapshots.length; i++) {
            _select(chainIds[i]);
            require(CHEATS.revertToState(snapshots[i]), "CrossChainTest: a snapshot was deleted");
        }
        CHEATS.selectFork(selected);
        TEST_SWITCH.requireCompleteCalls(chainIds);
    }

    function _runLegs(Leg[] memory legs) private returns (Outcome memory outcome) {
        outcome.outputs = new bytes[](legs.length);
        for (uint256 i = 0; i < legs.length && bytes(outcome.reason).length == 0; i++) {
            _select(legs[i].chainId);
            TEST_MAILBOX.startLeg(i);
            CHEATS.prank(legs[i].from, legs[i].from);
            bool success;
            (success, outcome.outputs[i]) = legs[i].to.call{value: legs[i].value}(legs[i].data);
            outcome.reason = success ? TEST_MAILBOX.failure() : "REVERT";
            if (bytes(outcome.reason).length != 0) outcome.failedLeg = i;
        }
        (bool hasUntaken, uint256 sender) = TEST_MAILBOX.endBundle();
        if (hasUntaken && bytes(outcome.reason).length == 0) {
            (outcome.reason, outcome.failedLeg) = ("UNTAKEN_MESSAGE", sender);
        }
        outcome.isCommitted = bytes(outcome.reason).length == 0;
    }
}
