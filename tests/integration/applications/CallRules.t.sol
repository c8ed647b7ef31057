// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.28;

import {CHEATS} from "sequencer/Cheatcodes.sol";
import {CrossChainTest} from "sequencer/CrossChainTest.sol";
import {CALLS} from "../src/ICalls.sol";

interface Expectations {
    function expectRevert() external;
}

contract Cell {
    uint256 public value;
    uint256 public transient mark;

    error Refused(uint256 chainId);

    function set(uint256 value_) external {
        value = value_;
    }

    function pay(address receiver) external {
        payable(receiver).transfer(1);
    }

    function markAndReadOn(uint256 chainId) external returns (bytes memory) {
        mark = 1;
        return relay(chainId, abi.encodeCall(this.mark, ()));
    }

    function burnGas(uint256 amount) external view {
        (bool success,) = address(9).staticcall{gas: amount}(""); // A precompile with bad input uses all its gas.
        require(!success);
    }

    function describe() external view returns (uint256, address, address) {
        return (block.chainid, msg.sender, tx.origin);
    }

    function relay(uint256 chainId, bytes memory data) public returns (bytes memory) {
        value++;
        return CALLS.call(chainId, address(this), data);
    }

    function time() external view returns (uint256) {
        return block.timestamp;
    }

    function hasTimeOf(uint256 chainId) external returns (bool) {
        return abi.decode(relay(chainId, abi.encodeCall(this.time, ())), (uint256)) == block.timestamp;
    }

    function read(uint256 chainId, bytes calldata data) external view returns (bytes memory) {
        return CALLS.staticcall(chainId, address(this), data);
    }

    function attempt(bytes calldata data) external returns (bool success, bytes memory output, address origin) {
        (success, output) = address(this).call{gas: 1_000_000}(data);
        origin = tx.origin;
    }

    function relayAndRevert(uint256 chainId, bytes calldata data) external {
        relay(chainId, data);
        setAndRevert();
    }

    function setAndRevert() public {
        value = 99;
        revert Refused(block.chainid);
    }
}

/// @dev Checks that the library of `sequencer new` runs cross-chain calls as a node does, or else fails the test.
/// test_new_project.py requires that the library fails exactly the tests whose names contain `_refused_`.
contract CallRulesTest is CrossChainTest {
    address constant ALICE = address(0xa11ce);

    uint256 a;
    uint256 b;
    Cell cell;

    function setUp() public {
        (a, b) = (addChain("evm-a"), addChain("evm-b"));
        cell = Cell(deployOnAllChains(0, type(Cell).creationCode));
        selectChain(a);
    }

    function test_targetSeesItsChainAndAliasesUnderAnOpenPrank() public {
        CHEATS.startPrank(ALICE, ALICE);
        bytes memory output = cell.relay(b, abi.encodeCall(cell.describe, ()));
        bytes memory expected = abi.encode(b, CALLS.aliasOf(a, address(cell)), CALLS.aliasOf(a, ALICE));
        require(keccak256(output) == keccak256(expected), "remote context");
        (uint256 chainId, address sender, address origin) = cell.describe();
        require(chainId == a && sender == ALICE && origin == ALICE, "the prank must continue");
    }

    function test_legThatRevertsAfterItsCallChangesNoChain() public {
        for (uint256 round = 0; round < 2; round++) {
            addLeg(a, ALICE, address(cell), abi.encodeCall(cell.relayAndRevert, (b, abi.encodeCall(cell.set, (7)))));
            require(!sendBundle().isCommitted);
            requireValues(round, round);
            addLeg(a, ALICE, address(cell), abi.encodeCall(cell.relay, (b, abi.encodeCall(cell.set, (round + 1)))));
            require(sendBundle().isCommitted);
        }
    }

    function test_refused_expectedRevertsAfterACall() public {
        for (uint256 round = 0; round < 2; round++) {
            Expectations(address(CHEATS)).expectRevert();
            cell.relayAndRevert(b, abi.encodeCall(cell.set, (7)));
        }
    }

    function test_refused_snapshotOfOneFork() public {
        uint256 snapshot = CHEATS.snapshotState();
        cell.relay(b, abi.encodeCall(cell.set, (7)));
        CHEATS.revertToState(snapshot);
        requireValues(0, 0);
    }

    function test_warpMovesAllChains() public {
        for (uint256 time = 5e9; time >= 4e9; time -= 1e9) {
            CHEATS.warp(time);
            require(abi.decode(cell.relay(b, abi.encodeCall(cell.time, ())), (uint256)) == time, "in a call");
            addLeg(b, ALICE, address(cell), abi.encodeCall(cell.setAndRevert, ()));
            sendBundle();
            selectChain(b);
            require(cell.time() == time, "after an abort");
            selectChain(a);
        }
    }

    receive() external payable {}

    function test_etherOfTheTestAndItsCallerStaysOnItsChain() public {
        address[2] memory accounts = [address(this), msg.sender];
        for (uint256 i = 0; i < accounts.length; i++) {
            selectChain(b);
            uint256 initial = accounts[i].balance;
            CHEATS.deal(address(cell), 10);
            cell.pay(accounts[i]);
            selectChain(a);
            bytes memory payment = abi.encodeCall(cell.pay, (accounts[i]));
            cell.relay(b, payment);
            addLeg(a, ALICE, address(cell), abi.encodeCall(cell.relayAndRevert, (b, payment)));
            sendBundle();
            require(accounts[i].balance == initial, "balance on a");
            selectChain(b);
            require(accounts[i].balance == initial + 2, "balance on b");
        }
    }

    function test_refused_callToTheTestContract() public {
        try CALLS.call(b, address(this), "") {} catch {}
    }

    function test_refused_callWithATightGasLimit() public {
        try cell.relay{gas: 120_000}(b, abi.encodeCall(cell.set, (7))) {} catch {}
    }

    function test_refused_legAboveTheGasLimit() public {
        addLeg(a, ALICE, address(cell), abi.encodeCall(cell.burnGas, (block.gaslimit)));
        sendBundle();
    }

    function test_refused_legWithoutItsValue() public {
        addLeg(a, ALICE, address(0xb0b), 1, "");
        sendBundle();
    }

    function test_refused_prankBeforeSelectingAChain() public {
        CHEATS.prank(ALICE, ALICE);
        selectChain(b);
    }

    function test_refused_expectedRevertOfAnUnknownChain() public {
        Expectations(address(CHEATS)).expectRevert();
        selectChain(900);
    }

    function test_refused_caughtRefusalInAFuzzTest(uint8 value) public {
        cell.attempt(abi.encodeCall(cell.relayAndRevert, (b, abi.encodeCall(cell.set, (value)))));
        cell.attempt(abi.encodeCall(cell.relay, (b, abi.encodeCall(cell.set, (value)))));
    }

    function requireValues(uint256 onA, uint256 onB) private {
        selectChain(a);
        require(cell.value() == onA, "value on a");
        selectChain(b);
        require(cell.value() == onB, "value on b");
    }
}

contract EarlyContractTest is CrossChainTest {
    function test_refused_contractFromBeforeTheFirstChain() public {
        new Handler();
        addChain("evm-a");
    }
}

contract Handler {
    uint256 public calls;

    function step() external {
        try CALLS.call(902, address(0), "") {
            calls++;
        } catch {}
    }
}

/// @dev The invariants are false on a node, but hold on forks, where each call after the first is refused.
contract InvariantTest is CrossChainTest {
    Handler handler;

    function setUp() public {
        addChain("evm-b");
        addChain("evm-a");
        handler = new Handler();
    }

    function targetContracts() external view returns (address[] memory targets) {
        targets = new address[](1);
        targets[0] = address(handler);
    }

    function invariant_refused_withTheSettingsOfTheTemplate() public view {
        require(handler.calls() < 3);
    }

    /// forge-config: default.invariant.fail-on-revert = false
    /// forge-config: default.invariant.depth = 8
    /// forge-config: default.invariant.runs = 1
    function invariant_refused_whenRevertsAreIgnored() public view {
        require(handler.calls() < 3);
    }
}

contract MissingChainTest is CrossChainTest {
    function test_refused_callToAChainThatWasNotAdded() public {
        addChain("evm-a");
        try CALLS.call(902, address(0), "") {} catch {}
    }
}

/// @dev Sends each transaction both to the node and to the forks, and compares the results and the states.
/// The tests share an account, so they must run in one thread.
abstract contract Scenarios is CrossChainTest {
    address constant SIGNER = 0x90F79bf6EB2c4f870365E785982E1f101E93b906;
    address constant CREATE2 = 0x4e59b44847b379578588920cA78FbF26c0B4956C;

    uint256 a;
    uint256 b;
    Cell cell;

    function runOnForks(bytes memory data) internal virtual returns (bool, bytes memory);

    function compare(bytes memory data) internal {
        (a, b) = (addChain("evm-a"), addChain("evm-b"));
        bytes32 salt = bytes32(uint256(CHEATS.getNonce(SIGNER)) + 1);
        cell = Cell(deployOnAllChains(salt, type(Cell).creationCode));
        for (uint256 chainId = a; chainId <= b; chainId++) {
            selectChain(chainId);
            CHEATS.rpc("eth_sendTransaction", format(CREATE2, bytes.concat(salt, type(Cell).creationCode), ""));
        }
        for (uint256 round = 0; round < 2; round++) {
            selectChain(a);
            (bool success, bytes memory output) = runOnForks(data);
            try CHEATS.rpc("eth_call", format(address(cell), data, ',"pending"')) returns (bytes memory expected) {
                require(success && keccak256(output) == keccak256(expected), "the results differ");
            } catch {
                require(!success, "only the node reverts");
            }
            CHEATS.rpc("eth_sendTransaction", format(address(cell), data, ""));
            for (uint256 chainId = a; chainId <= b; chainId++) {
                selectChain(chainId);
                bytes memory value = CHEATS.rpc("eth_call", format(address(cell), abi.encodeCall(cell.value, ()), ""));
                require(cell.value() == uint256(bytes32(value)), "the states differ");
            }
        }
    }

    function format(address to, bytes memory data, string memory rest) private pure returns (string memory) {
        string memory ends = string.concat('"from":"', CHEATS.toString(SIGNER), '","to":"', CHEATS.toString(to));
        return string.concat('[{"gas":"0x300000",', ends, '","data":"', CHEATS.toString(data), '"}', rest, "]");
    }

    function relay(uint256 chainId, bytes memory data) private pure returns (bytes memory) {
        return abi.encodeCall(Cell.relay, (chainId, data));
    }

    function attempt(bytes memory data) private pure returns (bytes memory) {
        return abi.encodeCall(Cell.attempt, (data));
    }

    function writeAndRevert(uint256 chainId) internal pure returns (bytes memory) {
        return abi.encodeCall(Cell.relayAndRevert, (chainId, abi.encodeCall(Cell.set, (7))));
    }

    function test_callbackSeesUncommittedState() public {
        compare(relay(902, relay(901, abi.encodeCall(cell.value, ()))));
    }

    function test_nestedCallsSeeTheSignerOrItsAlias() public {
        compare(relay(902, attempt(relay(901, attempt(relay(902, abi.encodeCall(Cell.describe, ())))))));
    }

    function test_staticCallbackSeesTheSigner() public {
        compare(abi.encodeCall(Cell.read, (902, abi.encodeCall(Cell.read, (901, abi.encodeCall(Cell.describe, ()))))));
    }

    function test_staticCallCannotWrite() public {
        compare(attempt(abi.encodeCall(Cell.read, (902, abi.encodeCall(Cell.set, (8))))));
    }

    function test_targetThatRevertsIsUndoneWithItsCallback() public {
        compare(attempt(relay(902, writeAndRevert(901))));
    }

    function test_ownChainIsUnreachable() public {
        compare(attempt(relay(901, "")));
    }

    function test_unknownChainIsUnreachable() public {
        compare(attempt(relay(900, "")));
    }

    function test_eachChainHasItsOwnTransientStorage() public {
        compare(abi.encodeCall(Cell.markAndReadOn, (902)));
    }

    function test_chainsHaveOneTime() public {
        compare(abi.encodeCall(Cell.hasTimeOf, (902)));
    }

    function test_refused_caughtRevertAfterACall() public {
        compare(attempt(writeAndRevert(902)));
    }

    function test_refused_caughtRevertAfterACallback() public {
        compare(relay(902, attempt(writeAndRevert(901))));
    }
}

contract DirectScenariosTest is Scenarios {
    function runOnForks(bytes memory data) internal override returns (bool, bytes memory) {
        CHEATS.prank(SIGNER, SIGNER);
        return address(cell).call(data);
    }

    function test_refused_revertAfterACall() public {
        compare(writeAndRevert(902));
    }
}

contract LegScenariosTest is Scenarios {
    function runOnForks(bytes memory data) internal override returns (bool, bytes memory) {
        uint256 nonce = CHEATS.getNonce(SIGNER);
        addLeg(a, SIGNER, address(cell), data);
        Outcome memory outcome = sendBundle();
        require(CHEATS.getNonce(SIGNER) == nonce + 1, "the leg must use a nonce");
        return (outcome.isCommitted, outcome.outputs[0]);
    }

    function test_revertAfterACallIsUndone() public {
        compare(writeAndRevert(902));
    }
}
