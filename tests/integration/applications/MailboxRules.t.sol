// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CrossChainTest} from "sequencer/CrossChainTest.sol";
import {CALLS} from "../src/ICalls.sol";
import {MAILBOX} from "../src/IMailbox.sol";

contract Peer {
    uint256 public calls;

    function send(uint256 chainId, uint256 count, uint256 size) public payable {
        calls++;
        for (uint256 i = 0; i < count; i++) {
            MAILBOX.send(chainId, address(this), bytes32(i), new bytes(size));
        }
    }

    function take(uint256 chainId, uint256 count) public {
        calls++;
        for (uint256 i = 0; i < count; i++) {
            MAILBOX.take(chainId, address(this), bytes32(i));
        }
    }

    function sendAndTake() external {
        send(block.chainid, 1, 1);
        take(block.chainid, 1);
    }
}

/// The library of `sequencer new` applies the mailbox's rules (A35).
contract MailboxRulesTest is CrossChainTest {
    address constant SENDER = 0xa0Ee7A142d267C1f36714E4a8F75612F20a79720;
    uint256 a;
    uint256 b;
    Peer peer;

    function setUp() public {
        (a, b) = (addChain("evm-a"), addChain("evm-b"));
        peer = Peer(deployOnAllChains(0, type(Peer).creationCode));
    }

    function send(uint256 count, uint256 size) private {
        addLeg(a, SENDER, address(peer), 1, abi.encodeCall(peer.send, (b, count, size)));
    }

    function take(uint256 count) private {
        addLeg(b, SENDER, address(peer), abi.encodeCall(peer.take, (a, count)));
    }

    /// Checks the abort, that it left nothing on either chain, and that a bundle at the limits then commits.
    function expectAbort(string memory reason, uint256 leg) private {
        Outcome memory outcome = sendBundle();
        require(keccak256(bytes(outcome.reason)) == keccak256(bytes(reason)), outcome.reason);
        require(!outcome.isCommitted && outcome.failedLeg == leg, "wrong leg");
        expectCalls(0);
        send(16, 4096);
        take(16);
        require(sendBundle().isCommitted, "the next bundle aborted");
        expectCalls(1);
    }

    function expectCalls(uint256 count) private {
        selectChain(a);
        require(peer.calls() == count && address(peer).balance == count, "wrong state on a");
        selectChain(b);
        require(peer.calls() == count && address(peer).balance == 0, "wrong state on b");
    }

    function test_untakenMessageAborts() public {
        send(2, 1);
        take(1);
        expectAbort("UNTAKEN_MESSAGE", 0);
    }

    function test_secondTakeReverts() public {
        send(1, 1);
        take(1);
        take(1);
        expectAbort("REVERT", 2);
    }

    function test_takeInTheSendingLegReverts() public {
        addLeg(a, SENDER, address(peer), abi.encodeCall(peer.sendAndTake, ()));
        take(1);
        expectAbort("REVERT", 0);
    }

    function test_sendOnACalledChainReverts() public {
        bytes memory data = abi.encodeCall(peer.send, (b, 1, 1));
        addLeg(b, SENDER, address(CALLS), abi.encodeCall(CALLS.call, (a, address(peer), data)));
        take(1);
        expectAbort("REVERT", 0);
    }

    function test_takeOnACalledChainReverts() public {
        send(1, 1);
        bytes memory data = abi.encodeCall(peer.take, (a, 1));
        addLeg(a, SENDER, address(CALLS), abi.encodeCall(CALLS.call, (b, address(peer), data)));
        expectAbort("REVERT", 1);
    }

    function test_duplicateAborts() public {
        send(1, 1);
        send(1, 1);
        take(1);
        expectAbort("DUPLICATE_MESSAGE", 1);
    }

    function test_seventeenMessagesAbort() public {
        send(17, 1);
        take(1);
        expectAbort("MESSAGE_LIMIT", 0);
    }

    function test_largeMessageAborts() public {
        send(1, 4097);
        take(1);
        expectAbort("MESSAGE_LIMIT", 0);
    }

    function test_sendOutsideABundleReverts() public {
        (bool success,) = address(peer).call(abi.encodeCall(peer.send, (a, 1, 1)));
        require(!success, "the message was sent");
    }
}
