// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CHEATS, Cheatcodes, CREATE2_DEPLOYER, failTest, getRpcUrl} from "./Cheatcodes.sol";
import {TestMailbox} from "./TestMailbox.sol";
import {TestSwitch} from "./TestSwitch.sol";

/// @notice A base for tests that run cross-chain calls and bundles on forks of a node's EVM chains. Nothing is sent to
/// the node.
/// @dev Gas differs from a node's, and legs do not pay for it. Forge runs a test as one transaction, so transient storage
/// lasts until the test ends. TestSwitch.sol describes the reverts that forge cannot undo.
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
    uint256 private constant MAX_LEGS = 16;

    uint256[] private chainIds;
    Leg[] private queuedLegs;

    /// @notice Fails every `invariant_` test. Forge calls this after each run of one.
    /// @dev Between the calls of a run, forge drops the writes to all forks but one. It also forgets a handler's call that
    /// reverted, so the library cannot tell whether a run has tried to reach another chain.
    function afterInvariant() external {
        failTest("forge's invariant tests lose the writes to other chains; use a fuzz test, as test/Supply.t.sol does");
    }

    /// @notice Forks and selects a rollup, such as "evm-a", of the node at $SEQUENCER_RPC or of the default devnet.
    function addChain(string memory rollup) internal returns (uint256 chainId) {
        _refusePendingPrank();
        if (chainIds.length != 0) {
            TEST_SWITCH.saveBalances();
        } else if (CHEATS.getNonce(address(this)) > 1) {
            failTest("a contract from before the first addChain would exist on every chain; create it afterwards");
        }
        string memory url = getRpcUrl(rollup);
        uint256 timestamp = CHEATS.getBlockTimestamp();
        try CHEATS.createSelectFork(url) {}
        catch {
            string memory remedy = "; start `sequencer devnet --evm --validators 1`, or check SEQUENCER_RPC and the rollup's name";
            failTest(string.concat("cannot fork ", url, remedy));
        }
        if (timestamp > CHEATS.getBlockTimestamp()) CHEATS.warp(timestamp);
        chainId = CHEATS.getChainId();
        chainIds.push(chainId);
        CHEATS.etch(address(TEST_MAILBOX), type(TestMailbox).runtimeCode);
        CHEATS.allowCheatcodes(address(TEST_MAILBOX));
        CHEATS.makePersistent(address(TEST_MAILBOX));
        CHEATS.etch(address(TEST_SWITCH), type(TestSwitch).runtimeCode);
        CHEATS.allowCheatcodes(address(TEST_SWITCH));
        CHEATS.makePersistent(address(TEST_SWITCH));
        TEST_SWITCH.connect([address(this), msg.sender]);
    }

    /// @notice Makes the test's own calls go to this chain.
    function selectChain(uint256 chainId) internal {
        _refusePendingPrank();
        TEST_SWITCH.selectChecked(chainId);
    }

    /// @notice Creates a contract at the same address on every chain, through the CREATE2 deployer.
    function deployOnAllChains(bytes32 salt, bytes memory initcode) internal returns (address created) {
        uint256 selected = CHEATS.getChainId();
        for (uint256 i = 0; i < chainIds.length; i++) {
            selectChain(chainIds[i]);
            (bool success, bytes memory output) = CREATE2_DEPLOYER.call(bytes.concat(salt, initcode));
            require(success, "CrossChainTest: the constructor reverted, or the salt is in use");
            created = address(bytes20(output));
        }
        selectChain(selected);
    }

    /// @notice Appends a call to the next bundle.
    function addLeg(uint256 chainId, address from, address to, bytes memory data) internal {
        addLeg(chainId, from, to, 0, data);
    }

    function addLeg(uint256 chainId, address from, address to, uint256 value, bytes memory data) internal {
        if (queuedLegs.length == MAX_LEGS) failTest("a bundle has at most 16 legs");
        queuedLegs.push(Leg(chainId, from, to, value, data));
    }

    /// @notice Runs the added legs in order. An abort undoes them on all chains. The selected chain stays selected.
    function sendBundle() internal returns (Outcome memory outcome) {
        Leg[] memory legs = queuedLegs;
        if (legs.length == 0) failTest("no legs; call addLeg");
        delete queuedLegs;
        uint256 selected = CHEATS.getChainId();
        // A snapshot covers only the selected fork.
        uint256[] memory snapshots = new uint256[](chainIds.length);
        for (uint256 i = 0; i < snapshots.length; i++) {
            selectChain(chainIds[i]);
            snapshots[i] = CHEATS.snapshotState();
        }
        outcome = _runLegs(legs);
        for (uint256 i = 0; !outcome.isCommitted && i < snapshots.length; i++) {
            TEST_SWITCH.select(chainIds[i]);
            if (!CHEATS.revertToState(snapshots[i])) failTest("a snapshot was deleted");
        }
        // Every leg uses a nonce, even if the bundle aborts.
        for (uint256 i = 0; i < legs.length; i++) {
            selectChain(legs[i].chainId);
            CHEATS.setNonce(legs[i].from, CHEATS.getNonce(legs[i].from) + 1);
        }
        selectChain(selected);
    }

    function _runLegs(Leg[] memory legs) private returns (Outcome memory outcome) {
        outcome.outputs = new bytes[](legs.length);
        for (uint256 i = 0; i < legs.length && bytes(outcome.reason).length == 0; i++) {
            selectChain(legs[i].chainId);
            TEST_MAILBOX.startLeg(i, i == legs.length - 1);
            bool success;
            (success, outcome.outputs[i]) = _runLeg(legs[i]);
            outcome.reason = success ? TEST_MAILBOX.failure() : "REVERT";
            if (bytes(outcome.reason).length != 0) outcome.failedLeg = i;
        }
        (bool hasUntaken, uint256 sender) = TEST_MAILBOX.endBundle();
        if (hasUntaken && bytes(outcome.reason).length == 0) {
            (outcome.reason, outcome.failedLeg) = ("UNTAKEN_MESSAGE", sender);
        }
        outcome.isCommitted = bytes(outcome.reason).length == 0;
    }

    function _runLeg(Leg memory leg) private returns (bool success, bytes memory output) {
        if (leg.from.balance < leg.value) failTest("the sender of a leg cannot pay its value; give it ether with deal");
        uint256 gasBefore = gasleft();
        CHEATS.prank(leg.from, leg.from);
        (success, output) = leg.to.call{value: leg.value}(leg.data);
        if (success && gasBefore > gasleft() + block.gaslimit) {
            failTest("a leg has used more gas than a block has; measure it on a devnet");
        }
    }

    /// @dev The library's own next call would use up the prank, and the test's call would have the wrong sender.
    function _refusePendingPrank() private {
        (Cheatcodes.CallerMode mode,,) = CHEATS.readCallers();
        if (mode == Cheatcodes.CallerMode.Prank) failTest("a prank would be lost; select the chain before the prank");
    }
}
