// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CHEATS} from "./Cheatcodes.sol";

/// @notice Replaces the part of a node that runs a call on another chain. The forks' own `Calls` contract calls it, so
/// aliases and proxies are genuine.
/// @dev Forge keeps a journal for each fork. A target that reverts is undone, but a caller that reverts afterwards undoes
/// only its own fork. `sendBundle` undoes all forks if a leg reverts, so send a transaction that should fail as a leg. In
/// every other case the two forks disagree on their number of calls, and the next `selectChain` fails the test.
///
/// Gas differs from a node's. `tx.origin` is the signer's alias only in the first of several nested cross-chain calls.
contract TestSwitch {
    address private constant CALLS = address(0xb0d3);

    mapping(uint256 => uint256) private forksPlusOne;
    /// @dev The successful calls between two chains. All forks share this storage, but each counts under its own chain id,
    /// and a revert undoes only what was counted on its own fork.
    mapping(uint256 => mapping(uint256 => uint256)) private counts;

    fallback(bytes calldata input) external returns (bytes memory) {
        (uint256 source, uint256 chainId) = (CHEATS.getChainId(), uint256(bytes32(input)));
        require(
            msg.sender == CALLS && chainId != source && forksPlusOne[chainId] != 0,
            "Calls: not another chain of this call group"
        );
        (, bytes memory origin) = CALLS.staticcall(abi.encodeWithSignature("aliasOf(uint256,address)", source, tx.origin));
        CHEATS.selectFork(forksPlusOne[chainId] - 1);
        (bool success, bytes memory output) = _call(abi.decode(origin, (address)), input[32:]);
        if (success) _tryCount(chainId, source);
        CHEATS.selectFork(forksPlusOne[source] - 1);
        if (!success) {
            assembly ("memory-safe") {
                revert(add(output, 32), mload(output))
            }
        }
        _tryCount(source, chainId);
        return output;
    }

    function connect(uint256 chainId, uint256 fork) external {
        forksPlusOne[chainId] = fork + 1;
    }

    function count(uint256 chainId, uint256 other) external {
        counts[chainId][other]++;
    }

    /// @notice Reverts if a cross-chain call was undone on only one of its two forks.
    function requireCompleteCalls(uint256[] calldata chainIds) external view {
        for (uint256 i = 0; i < chainIds.length; i++) {
            for (uint256 j = 0; j < i; j++) {
                require(
                    counts[chainIds[i]][chainIds[j]] == counts[chainIds[j]][chainIds[i]],
                    "CrossChainTest: forge cannot undo a cross-chain call that has returned; revert a whole leg instead"
                );
            }
        }
    }

    /// @param request The sender, the target and the calldata.
    function _call(address origin, bytes calldata request) private returns (bool success, bytes memory output) {
        address sender = address(bytes20(request));
        // Forge refuses to mix the two kinds of prank, and the test may have one of either kind open.
        bool isStarted;
        try CHEATS.prank(sender, origin) {}
        catch {
            CHEATS.startPrank(sender, origin);
            isStarted = true;
        }
        (success, output) = address(bytes20(request[20:])).call(request[40:]);
        if (isStarted) CHEATS.stopPrank();
    }

    /// @dev This fails below a static call, which leaves nothing to undo.
    function _tryCount(uint256 chainId, uint256 other) private {
        try this.count{gas: 30_000}(chainId, other) {} catch {}
    }
}
