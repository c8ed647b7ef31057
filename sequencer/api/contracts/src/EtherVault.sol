// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {MAILBOX} from "./IMailbox.sol";
import {Withdrawals} from "./Withdrawals.sol";

/// @notice Carries L1 ether to and from attested Ethereum rollups (A57 in specs/extensions/ethereum/wrappers.md).
/// A transfer is a bundle that calls `lock` on one chain and `release` on the other. One of them is the escrow chain,
/// an embedded rollup that holds the deposits. On an attested rollup, this contract starts with all ether, so whatever
/// it has released there is locked on the escrow chain.
/// @dev The genesis and the SDK rely on the storage layout (sequencer/protocol/ethereum/vault.py).
contract EtherVault {
    Withdrawals private constant WITHDRAWALS = Withdrawals(payable(address(0xb0d6)));

    /// @notice Zero on a chain that takes no part in transfers, as on every chain of a network without an L1.
    uint256 public escrowChainId;
    /// @notice On the escrow chain, the wei that back the ether of another chain. No more can return from it.
    mapping(uint256 chainId => uint256) public backing;
    /// @notice On the escrow chain, whether a transfer has happened. A sender can therefore safely sign it again.
    mapping(address sender => mapping(bytes32 id => bool)) public isTransferred;

    event Locked(uint256 indexed chainId, address indexed sender, address indexed to, uint256 value);
    event Released(uint256 indexed chainId, address indexed sender, address indexed to, uint256 value);

    /// @notice Locks the call's value, which the same sender must release on the chain `chainId` in a later leg.
    /// @param advance The part of the value that the sender gets for the gas of that leg. The rest goes to `to`.
    /// @param id Any number that the sender has not used for a transfer.
    function lock(uint256 advance, uint256 chainId, address to, bytes32 id) external payable {
        _requireVault();
        if (_admit(chainId, id)) backing[chainId] += msg.value;
        MAILBOX.send(chainId, address(this), _computeTopic(advance, to, id), abi.encode(msg.value));
        emit Locked(chainId, msg.sender, to, msg.value);
    }

    /// @notice Pays `to` what an earlier leg has locked on the chain `chainId`. The escrow chain pays on the L1.
    /// @dev The node has paid `advance` to the sender before this leg. If the leg reverts, its bundle aborts, and that
    /// undoes the payment. Only a leg that calls this function directly gets an advance, so a contract must pass zero.
    function release(uint256 advance, uint256 chainId, address to, bytes32 id) external {
        _requireVault();
        require(advance == 0 || msg.sender == tx.origin, "EtherVault: a contract gets no advance; pass zero");
        uint256 value = abi.decode(MAILBOX.take(chainId, address(this), _computeTopic(advance, to, id)), (uint256));
        require(advance <= value, "EtherVault: the advance exceeds the value");
        if (_admit(chainId, id)) {
            require(value <= backing[chainId], "EtherVault: more than was deposited");
            backing[chainId] -= value;
            WITHDRAWALS.withdraw{value: value - advance}(to);
        } else {
            _credit(to, value - advance);
        }
        emit Released(chainId, msg.sender, to, value);
    }

    function _requireVault() private view {
        require(
            escrowChainId != 0,
            "EtherVault: this chain has no vault; if it has a bridge, use `sequencer bridge deposit` or `bridge withdraw`"
        );
    }

    /// @dev Refuses a transfer that bypasses the escrow chain or has already happened.
    function _admit(uint256 otherChainId, bytes32 id) private returns (bool isEscrowChain) {
        isEscrowChain = block.chainid == escrowChainId;
        require(isEscrowChain != (otherChainId == escrowChainId), "EtherVault: one side must be the escrow chain");
        if (isEscrowChain) {
            require(!isTransferred[msg.sender][id], "EtherVault: already transferred");
            isTransferred[msg.sender][id] = true;
        }
    }

    function _computeTopic(uint256 advance, address to, bytes32 id) private view returns (bytes32) {
        return keccak256(abi.encode(msg.sender, advance, to, id));
    }

    /// @dev Like any other deposit, this runs no code of the recipient. The initcode is PUSH20 `to`, SELFDESTRUCT.
    function _credit(address to, uint256 value) private {
        bytes memory initcode = abi.encodePacked(hex"73", to, hex"ff");
        address created;
        assembly ("memory-safe") {
            created := create(value, add(initcode, 32), mload(initcode))
        }
        require(created != address(0), "EtherVault: this chain has its own currency");
    }
}
