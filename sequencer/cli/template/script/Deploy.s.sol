// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {broadcastCrossChain} from "sequencer/Broadcast.sol";
import {CHEATS, getRpcUrl} from "sequencer/Cheatcodes.sol";
import {Counter} from "../src/Counter.sol";

/// @notice Deploys a counter to one address on both chains, and adds to that of evm-b by a transaction on evm-a.
/// @dev Run it with `forge script script/Deploy.s.sol --broadcast --skip-simulation`.
contract Deploy {
    string constant DEVNET_MNEMONIC = "test test test test test test test test test test test junk";

    function run() external returns (Counter counter) {
        uint256 key = CHEATS.envOr("PRIVATE_KEY", CHEATS.deriveKey(DEVNET_MNEMONIC, 0));
        bytes32 salt = bytes32(CHEATS.unixTime());

        // The called chain comes first, because its contract must exist when the call is sent.
        CHEATS.createSelectFork(getRpcUrl("evm-b"));
        uint256 chainB = CHEATS.getChainId();
        CHEATS.startBroadcast(key);
        new Counter{salt: salt}();
        CHEATS.stopBroadcast();

        CHEATS.createSelectFork(getRpcUrl("evm-a"));
        CHEATS.startBroadcast(key);
        counter = new Counter{salt: salt}();
        broadcastCrossChain({target: address(counter), value: 0, data: abi.encodeCall(counter.addOn, (chainB, 5, 5))});
        CHEATS.stopBroadcast();
    }
}
