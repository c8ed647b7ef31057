// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CHEATS} from "sequencer/Cheatcodes.sol";
import {CrossChainTest} from "sequencer/CrossChainTest.sol";
import {CALLS} from "../src/ICalls.sol";

contract Cell {
    uint256 public value;

    error Refused(uint256 chainId);

    function set(uint256 value_) external {
        value = value_;
    }

    function describe() external view returns (uint256, address, address) {
        return (block.chainid, msg.sender, tx.origin);
    }

    function relay(uint256 chainId, bytes calldata data) public returns (bytes memory) {
        value++;
        return CALLS.call(chainId, address(this), data);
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

    function test_callbackSeesUncommittedState() public {
        bytes memory output = cell.relay(b, abi.encodeCall(cell.relay, (a, abi.encodeCall(cell.value, ()))));
        require(abi.decode(abi.decode(output, (bytes)), (uint256)) == 1);
        requireValues(1, 1);
    }

    function test_targetThatRevertsIsUndoneAndPassesItsError() public {
        try cell.relay(b, abi.encodeCall(cell.setAndRevert, ())) {
            revert("must fail");
        } catch (bytes memory data) {
            require(keccak256(data) == keccak256(abi.encodeWithSelector(Cell.Refused.selector, b)));
        }
        requireValues(0, 0);
    }

    function test_staticCallReadsButCannotWrite() public {
        cell.relay(b, abi.encodeCall(cell.set, (7)));
        require(abi.decode(CALLS.staticcall(b, address(cell), abi.encodeCall(cell.value, ())), (uint256)) == 7);
        try CALLS.staticcall(b, address(cell), abi.encodeCall(cell.set, (8))) {
            revert("must fail");
        } catch {}
        requireValues(1, 7);
    }

    function test_ownAndUnknownChainsAreRefused() public {
        for (uint256 chainId = a - 1; chainId <= a; chainId++) {
            try cell.relay(chainId, "") {
                revert("must fail");
            } catch Error(string memory) {}
        }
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

    function test_revertThatForgeCannotUndoFailsTheTest() public {
        try cell.relayAndRevert(b, abi.encodeCall(cell.set, (7))) {} catch {}
        try this.select(b) {
            revert("must fail");
        } catch Error(string memory message) {
            require(bytes28(bytes(message)) == "CrossChainTest: forge cannot", message);
        }
    }

    function select(uint256 chainId) external {
        selectChain(chainId);
    }

    function requireValues(uint256 onA, uint256 onB) private {
        selectChain(a);
        require(cell.value() == onA, "value on a");
        selectChain(b);
        require(cell.value() == onB, "value on b");
    }
}
