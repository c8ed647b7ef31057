// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @notice Withdraws ether from an EVM rollup to the L1. Ether sent here never leaves this contract.
/// @dev The storage slot whose number is a payee's address holds the wei withdrawn to it so far. At the end of each
/// epoch, the node turns every slot into a claim (sequencer/execution/engine/claims.py).
contract Withdrawals {
    /// @dev The first slot above the payees'. It is set only on the chains whose withdrawals the L1 pays (S10).
    uint256 private constant ENABLED_SLOT = 2 ** 160;

    event Withdrawal(address indexed sender, address indexed payee, uint256 amount);

    /// @notice Withdraw to the sender's own address. A contract must name a payee, as it may not exist on the L1.
    receive() external payable {
        require(msg.sender == tx.origin, "Withdrawals: contracts must call withdraw(payee)");
        withdraw(msg.sender);
    }

    /// @notice Withdraw the call's value, a whole number of gwei, to an L1 address.
    function withdraw(address payee) public payable {
        bool isEnabled;
        assembly ("memory-safe") {
            isEnabled := sload(ENABLED_SLOT)
        }
        require(
            isEnabled,
            "Withdrawals: no L1 pays for ether sent here; if this chain has a bridge, use `sequencer bridge withdraw`"
        );
        require(payee != address(0), "Withdrawals: the payee is zero");
        require(msg.value != 0 && msg.value % 1 gwei == 0, "Withdrawals: the value must be a multiple of 1 gwei");
        uint256 slot = uint160(payee);
        assembly ("memory-safe") {
            sstore(slot, add(sload(slot), callvalue()))
        }
        emit Withdrawal(msg.sender, payee, msg.value);
    }

    /// @notice The wei withdrawn to `payee` so far.
    function withdrawn(address payee) external view returns (uint256 total) {
        uint256 slot = uint160(payee);
        assembly ("memory-safe") {
            total := sload(slot)
        }
    }
}
