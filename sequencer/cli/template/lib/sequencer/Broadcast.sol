// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CHEATS, Cheatcodes} from "./Cheatcodes.sol";

/// @notice Adds a transaction that makes cross-chain calls to the broadcast of a forge script. Call this after
/// `startBroadcast`, and run the script with `--broadcast --skip-simulation`.
/// @dev Forge cannot run such a transaction, so the rest of the script sees neither its result nor its effects. The node
/// runs it to estimate its gas once the earlier transactions are mined, and a revert then stops the broadcast.
function broadcastCrossChain(address target, uint256 value, bytes memory data) {
    require(CHEATS.isContext(Cheatcodes.ForgeContext.ScriptGroup), "broadcastCrossChain: in a test, use CrossChainTest");
    bytes memory code = target.code;
    require(code.length != 0, "broadcastCrossChain: the target has no code on the selected chain");
    // Forge records the call while the target consists of one STOP instruction.
    CHEATS.etch(target, hex"00");
    (bool success,) = target.call{value: value}(data);
    require(success, "broadcastCrossChain: the sender cannot pay the value");
    CHEATS.etch(target, code);
}
