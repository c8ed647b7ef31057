// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {CHEATS, CREATE2_DEPLOYER, failTest} from "./Cheatcodes.sol";

/// @notice Replaces the part of a node that runs a call on another chain. The forks' own `Calls` contract calls it, so
/// aliases and proxies are genuine.
/// @dev Forge keeps a journal for each fork. A target that reverts is undone, but a caller that reverts afterwards undoes
/// only its own fork. The two forks then disagree on their number of calls, which fails the test before it can reach the
/// other fork. `sendBundle` undoes all forks, so send a transaction that should fail as a leg.
contract TestSwitch {
    address private constant CALLS = address(0xb0d3);
    address private constant MAILBOX = address(0xb0d2);
    /// @dev With less gas, this contract's own work could fail a call that succeeds on a node.
    uint256 private constant MIN_GAS = 300_000;
    bytes32 private constant TOTAL_SLOT = keccak256("TestSwitch.total");

    uint256[] private chainIds;
    mapping(uint256 => uint256) private forksPlusOne;
    mapping(uint256 => mapping(uint256 => bool)) private areLinked;
    /// @dev The successful calls between two chains. All forks share this storage, but each counts under its own chain id,
    /// and a revert undoes only what was counted on its own fork.
    mapping(uint256 => mapping(uint256 => uint256)) private counts;
    /// @dev The sum of each chain's counts. Each fork has its own copy in `Calls`, which another fork's snapshot misses.
    mapping(uint256 => uint256) private totals;
    /// @dev The test contract and its caller. Forge carries them from fork to fork, so each fork keeps their balances in
    /// the storage of `Calls` while another one is selected.
    address[2] private sharedAccounts;
    uint256[2] private initialBalances;

    fallback(bytes calldata input) external returns (bytes memory) {
        if (gasleft() < MIN_GAS) failTest("forge cannot run a cross-chain call with a tight gas limit; use a devnet");
        (uint256 source, uint256 chainId) = (CHEATS.getChainId(), uint256(bytes32(input)));
        if (forksPlusOne[chainId] == 0 && _isReachableOnNode(chainId)) {
            failTest("a contract calls a chain that the test has not forked; call addChain");
        }
        require(
            msg.sender == CALLS && areLinked[source][chainId],
            "Calls: unreachable chain; a fork, as in forge script, reaches none, and a node only the others of its call group; for any other, send a bundle"
        );
        _refuseSharedContract(address(bytes20(input[52:])));
        address origin = _findOrigin(source, chainId);
        selectChecked(chainId);
        (bool success, bytes memory output) = _call(origin, input[32:]);
        if (success) _tryCount(chainId, source);
        select(source);
        if (!success) {
            assembly ("memory-safe") {
                revert(add(output, 32), mload(output))
            }
        }
        _tryCount(source, chainId);
        requireCompleteCalls(); // The target may have caught a revert that followed a call back to this chain.
        return output;
    }

    /// @notice Registers the selected fork, on which `accounts` start with the same balances as on the first one.
    function connect(address[2] calldata accounts) external {
        uint256 chainId = CHEATS.getChainId();
        if (forksPlusOne[chainId] != 0) failTest("chain added twice");
        forksPlusOne[chainId] = CHEATS.activeFork() + 1;
        for (uint256 i = 0; i < chainIds.length; i++) {
            areLinked[chainId][chainIds[i]] = areLinked[chainIds[i]][chainId] = _isReachableOnNode(chainIds[i]);
        }
        if (chainIds.length == 0) {
            sharedAccounts = accounts;
            initialBalances = [accounts[0].balance, accounts[1].balance];
        }
        for (uint256 i = 0; i < sharedAccounts.length; i++) {
            CHEATS.deal(sharedAccounts[i], initialBalances[i]);
        }
        chainIds.push(chainId);
    }

    /// @notice Records the balances of the shared accounts on the selected fork, before another one is selected.
    function saveBalances() public {
        for (uint256 i = 0; i < sharedAccounts.length; i++) {
            CHEATS.store(CALLS, _getBalanceSlot(i), bytes32(sharedAccounts[i].balance));
        }
    }

    /// @notice Selects a chain's fork and keeps the time, because the chains of a node share one clock.
    function select(uint256 chainId) public {
        if (forksPlusOne[chainId] == 0) failTest("unknown chain; call addChain");
        uint256 timestamp = CHEATS.getBlockTimestamp();
        saveBalances();
        CHEATS.selectFork(forksPlusOne[chainId] - 1);
        CHEATS.warp(timestamp);
        for (uint256 i = 0; i < sharedAccounts.length; i++) {
            CHEATS.deal(sharedAccounts[i], uint256(CHEATS.load(CALLS, _getBalanceSlot(i))));
        }
    }

    /// @notice Selects a chain's fork, and fails the test if that has a state which a node could not have.
    function selectChecked(uint256 chainId) public {
        requireCompleteCalls();
        select(chainId);
        if (uint256(CHEATS.load(CALLS, TOTAL_SLOT)) != totals[chainId]) {
            failTest("snapshots and invariant tests keep only one fork; use separate tests, or a fuzz test like test/Supply.t.sol");
        }
    }

    function count(uint256 chainId, uint256 other) external {
        counts[chainId][other]++;
        CHEATS.store(CALLS, TOTAL_SLOT, bytes32(++totals[chainId]));
    }

    /// @notice Fails the test if a cross-chain call was undone on only one of its two forks.
    function requireCompleteCalls() public {
        for (uint256 i = 0; i < chainIds.length; i++) {
            for (uint256 j = 0; j < i; j++) {
                if (counts[chainIds[i]][chainIds[j]] != counts[chainIds[j]][chainIds[i]]) {
                    failTest("forge cannot undo a cross-chain call that has returned; use addLeg and sendBundle, or a devnet");
                }
            }
        }
    }

    function _getBalanceSlot(uint256 index) private pure returns (bytes32) {
        return keccak256(abi.encode("TestSwitch.balance", index));
    }

    /// @dev A persistent contract has one storage for all forks, so a call to the wrong chain would still reach it.
    function _refuseSharedContract(address target) private {
        if (target != CREATE2_DEPLOYER && target != MAILBOX && CHEATS.isPersistent(target) && target.code.length != 0) {
            failTest("the test contract and persistent contracts belong to no chain; deploy another target for the call");
        }
    }

    /// @dev Returns the signer on the transaction's own chain, and its alias on all others. The signer and chain behind an
    /// alias are stored with a cheatcode, which also works below a static call.
    function _findOrigin(uint256 source, uint256 destination) private returns (address origin) {
        uint256 known = uint256(CHEATS.load(address(this), keccak256(abi.encodePacked(tx.origin))));
        if (known != 0) return known >> 160 == destination ? address(uint160(known)) : tx.origin;
        (, bytes memory output) = CALLS.staticcall(abi.encodeWithSignature("aliasOf(uint256,address)", source, tx.origin));
        origin = abi.decode(output, (address));
        CHEATS.store(address(this), keccak256(abi.encodePacked(origin)), bytes32(source << 160 | uint160(tx.origin)));
    }

    function _isReachableOnNode(uint256 chainId) private returns (bool) {
        bytes memory data = abi.encodeWithSignature("staticcall(uint256,address,bytes)", chainId, address(0), "");
        string memory call = string.concat('{"to":"', CHEATS.toString(CALLS), '","data":"', CHEATS.toString(data), '"}');
        try CHEATS.rpc("eth_call", string.concat("[", call, "]")) {
            return true;
        } catch {
            return false;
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
        try this.count{gas: 70_000}(chainId, other) {} catch {}
    }
}
