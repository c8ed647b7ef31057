// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.28;

import {ERC20} from "@openzeppelin/contracts/token/ERC20/ERC20.sol";
import {ERC20Bridgeable} from "@openzeppelin/contracts/token/ERC20/extensions/draft-ERC20Bridgeable.sol";
import {L1_MESSAGES} from "sequencer/L1Messages.sol";
import {TOKEN_BRIDGE} from "sequencer/TokenBridge.sol";

/// @notice The two amounts that a rollup reports to the escrow for each address.
enum ClaimKind {
    // All that has ever been withdrawn to the address. The escrow pays it at any time.
    Withdrawn,
    // What the address holds. The escrow pays it only after a freeze.
    Balance
}

/// @notice Returns the message from the escrow that announces a deposit. A refund goes to `from`.
function hashDeposit(address from, address to, uint256 amount) pure returns (bytes32) {
    return keccak256(abi.encode(from, to, amount));
}

/// @notice Returns the message to the escrow that reports an amount.
function hashClaim(ClaimKind kind, address payee, uint256 amount) pure returns (bytes32) {
    return keccak256(abi.encode(kind, payee, amount));
}

/// @notice Stands on a rollup for the tokens that a `TokenEscrow` holds on the L1. It has the same address on all the
/// escrow's rollups, and `TOKEN_BRIDGE` moves it between them. It is an unaudited example.
contract RollupToken is ERC20Bridgeable {
    address public immutable escrow;
    uint8 private immutable decimalPlaces;
    /// @notice The total that has been withdrawn from this rollup to an L1 address.
    mapping(address payee => uint256) public withdrawn;
    /// @notice Each positive value that an amount has had, oldest first. A payee needs that of the latest checkpoint.
    /// @dev Events would be cheaper, but nodes prune them before a freeze, and anyone can change a balance by paying it.
    mapping(ClaimKind => mapping(address payee => uint256[])) public claimHistory;

    constructor(address escrow_, uint256[] memory chainIds, string memory symbol_, uint8 decimals_)
        ERC20(symbol_, symbol_)
    {
        // Anyone could otherwise deploy the token where the escrow pays no claims, and tokens could move there.
        bool isListed = false;
        for (uint256 i = 0; i < chainIds.length; i++) {
            if (chainIds[i] == block.chainid) isListed = true;
        }
        require(isListed, "RollupToken: the escrow does not list this chain");
        escrow = escrow_;
        decimalPlaces = decimals_;
    }

    function decimals() public view override returns (uint8) {
        return decimalPlaces;
    }

    /// @notice The number of values in `claimHistory`.
    function claimCount(ClaimKind kind, address payee) external view returns (uint256) {
        return claimHistory[kind][payee].length;
    }

    /// @notice Mint a deposit for its recipient. Anyone may call this with the fields of the event `Deposited`.
    function finalizeDeposit(uint64 index, address from, address to, uint256 amount) external {
        L1_MESSAGES.consume(index, escrow, hashDeposit(from, to, amount));
        _mint(to, amount);
    }

    /// @notice Burn the caller's tokens, so that the escrow pays them to an L1 address after the next checkpoint.
    /// @dev A running total takes one message for each payee, however often it withdraws.
    function withdraw(address payee, uint256 amount) external {
        require(payee != address(0) && payee != escrow, "RollupToken: invalid payee");
        _burn(msg.sender, amount);
        uint256 previous = withdrawn[payee];
        withdrawn[payee] = previous + amount;
        _replaceClaim(ClaimKind.Withdrawn, payee, previous, previous + amount);
    }

    /// @dev Keeps every balance in a message, because no rollup can send one after a freeze.
    function _update(address from, address to, uint256 amount) internal override {
        uint256 fromBalance = balanceOf(from);
        uint256 toBalance = balanceOf(to);
        super._update(from, to, amount);
        _replaceClaim(ClaimKind.Balance, from, fromBalance, balanceOf(from));
        _replaceClaim(ClaimKind.Balance, to, toBalance, balanceOf(to));
    }

    function _replaceClaim(ClaimKind kind, address payee, uint256 previous, uint256 next) private {
        if (previous == next) return;
        if (previous != 0) L1_MESSAGES.retract(escrow, hashClaim(kind, payee, previous));
        if (next == 0) return;
        L1_MESSAGES.send(escrow, hashClaim(kind, payee, next));
        claimHistory[kind][payee].push(next);
    }

    function _checkTokenBridge(address caller) internal pure override {
        require(caller == address(TOKEN_BRIDGE), "RollupToken: not the token bridge");
    }
}
