// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CrossChainTest} from "sequencer/CrossChainTest.sol";
import {BridgedToken} from "../src/BridgedToken.sol";

/// @notice Tests an invariant across chains: no sequence of transfers changes the sum of a token's supplies.
/// @dev Forge's `invariant_` tests keep only one fork between calls. This fuzz test runs a whole sequence in one call.
contract SupplyTest is CrossChainTest {
    struct Step {
        uint8 chain;
        uint8 sender;
        uint8 receiver;
        uint8 amount;
    }

    uint256 constant SUPPLY = 1000;

    address[2] users = [address(0xa11ce), address(0xb0b)];
    uint256[] chains;
    BridgedToken token;

    function setUp() public {
        chains.push(addChain("evm-a"));
        chains.push(addChain("evm-b"));
        bytes memory arguments = abi.encode("Silver", "SLV", users[0], SUPPLY, chains);
        token = BridgedToken(deployOnAllChains(0, bytes.concat(type(BridgedToken).creationCode, arguments)));
    }

    /// forge-config: default.fuzz.runs = 32
    function test_transfersPreserveTheSupply(Step[12] calldata steps) public {
        for (uint256 i = 0; i < steps.length; i++) {
            transfer(steps[i]);
            require(getSupply(chains[0]) + getSupply(chains[1]) == SUPPLY, "the supply has changed");
        }
    }

    /// @dev A random transfer may revert. `sendBundle` then undoes it on all chains, and the sequence continues.
    function transfer(Step calldata step) private {
        uint256 source = chains[step.chain % 2];
        uint256 destination = chains[1 - step.chain % 2];
        bytes memory data = abi.encodeCall(token.transferCrossChain, (destination, users[step.receiver % 2], step.amount));
        addLeg(source, users[step.sender % 2], address(token), data);
        sendBundle();
    }

    function getSupply(uint256 chainId) private returns (uint256) {
        selectChain(chainId);
        return token.totalSupply();
    }
}
