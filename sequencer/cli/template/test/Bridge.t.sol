// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CHEATS} from "sequencer/Cheatcodes.sol";
import {CrossChainTest} from "sequencer/CrossChainTest.sol";
import {BridgedToken} from "../src/BridgedToken.sol";
import {CALLS} from "../src/ICalls.sol";

/// @dev The test forks the chains of a running `sequencer devnet --evm`.
contract BridgeTest is CrossChainTest {
    address constant ALICE = address(0xa11ce);
    address constant BOB = address(0xb0b);

    uint256 chainA;
    uint256 chainB;
    BridgedToken token;

    function setUp() public {
        uint256[] memory chains = new uint256[](2);
        chains[0] = chainA = addChain("evm-a");
        chains[1] = chainB = addChain("evm-b");
        bytes memory arguments = abi.encode("Silver", "SLV", ALICE, 1000, chains);
        token = BridgedToken(deployOnAllChains(0, bytes.concat(type(BridgedToken).creationCode, arguments)));
    }

    function test_oneCallMovesTokensToTheOtherChain() public {
        selectChain(chainA);
        CHEATS.prank(ALICE, ALICE);
        token.transferCrossChain(chainB, BOB, 70);
        require(getBalance(chainA, ALICE) == 930 && getBalance(chainB, BOB) == 70, "the tokens must move");
    }

    function test_contractReadsTheOtherChain() public {
        selectChain(chainB);
        require(BridgedToken(CALLS.deployProxy(chainA, address(token))).balanceOf(ALICE) == 1000, "wrong balance");
    }

    function test_revertOnTheOtherChainUndoesTheBurn() public {
        addLeg(chainA, ALICE, address(token), abi.encodeCall(token.transferCrossChain, (chainB, address(0), 70)));
        require(!sendBundle().isCommitted, "a mint for the zero address must fail");
        require(getBalance(chainA, ALICE) == 1000, "a failed transfer must burn nothing");
    }

    function test_tokensMoveOnlyIfALaterLegClaimsThem() public {
        addLeg(chainA, ALICE, address(token), abi.encodeCall(token.bridge, (chainB, BOB, 70)));
        require(!sendBundle().isCommitted, "a bundle with an untaken message must abort");
        require(getBalance(chainA, ALICE) == 1000, "an aborted bundle must burn nothing");

        addLeg(chainA, ALICE, address(token), abi.encodeCall(token.bridge, (chainB, BOB, 70)));
        addLeg(chainB, ALICE, address(token), abi.encodeCall(token.claim, (chainA, BOB)));
        Outcome memory outcome = sendBundle();
        require(outcome.isCommitted, outcome.reason);
        require(getBalance(chainA, ALICE) == 930 && getBalance(chainB, BOB) == 70, "the tokens must move");
    }

    function getBalance(uint256 chainId, address account) private returns (uint256) {
        selectChain(chainId);
        return token.balanceOf(account);
    }
}
