// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.28;

import {IERC20, SafeERC20} from "@openzeppelin/contracts/token/ERC20/utils/SafeERC20.sol";
import {Address} from "@openzeppelin/contracts/utils/Address.sol";
import {Create2} from "@openzeppelin/contracts/utils/Create2.sol";
import {ReentrancyGuardTransient} from "@openzeppelin/contracts/utils/ReentrancyGuardTransient.sol";
import {L1Messenger, Settlement} from "sequencer/L1Messages.sol";
import {ClaimKind, RollupToken, hashClaim, hashDeposit} from "./RollupToken.sol";

/// @notice Holds one ERC-20 token on the L1 while a `RollupToken` stands for it on some embedded EVM rollups.
/// It has no administrator. It is an unaudited example, whose limits are in docs/guides/bridge.md.
contract TokenEscrow is L1Messenger, ReentrancyGuardTransient {
    using SafeERC20 for IERC20;

    struct Rollup {
        uint32 id;
        uint256 chainId;
    }

    address private constant CREATE2_DEPLOYER = 0x4e59b44847b379578588920cA78FbF26c0B4956C;

    IERC20 public immutable token;
    /// @notice The address of the `RollupToken`. It follows from the code, so nobody can deploy another contract there.
    address public immutable rollupToken;
    /// @notice The chain id of each listed rollup, and zero for any other.
    mapping(uint32 rollup => uint256) public chainIdOf;
    /// @notice The part of each claim that has been paid.
    mapping(uint32 rollup => mapping(ClaimKind => mapping(address payee => uint256))) public paid;
    bytes private rollupTokenArguments;

    event Deposited(uint64 index, uint32 rollup, address from, address to, uint256 amount);

    /// @dev Another rollup may be unable to receive messages, or may have started with other code at the token's address.
    modifier onlyListed(uint32 rollup) {
        require(chainIdOf[rollup] != 0, "TokenEscrow: unlisted rollup");
        _;
    }

    /// @param rollups Embedded EVM rollups. The L1 cannot check this list, so users must compare it with the genesis.
    constructor(Settlement settlement_, IERC20 token_, Rollup[] memory rollups, string memory symbol, uint8 decimals)
        L1Messenger(settlement_)
    {
        uint256[] memory chainIds = new uint256[](rollups.length);
        for (uint256 i = 0; i < rollups.length; i++) {
            chainIds[i] = rollups[i].chainId;
            chainIdOf[rollups[i].id] = rollups[i].chainId;
        }
        token = token_;
        rollupTokenArguments = abi.encode(address(this), chainIds, symbol, decimals);
        rollupToken = Create2.computeAddress(0, keccak256(rollupTokenInitcode()), CREATE2_DEPLOYER);
    }

    /// @notice The code with which anyone can create the `RollupToken`, through the CREATE2 deployer with the salt zero.
    function rollupTokenInitcode() public view returns (bytes memory) {
        return bytes.concat(type(RollupToken).creationCode, rollupTokenArguments);
    }

    /// @notice Take approved tokens from the caller, and let `to` have as many on a rollup as have arrived here.
    /// @dev The value must cover `messageFee()`. The rest is returned.
    function deposit(uint32 rollup, address to, uint256 amount) external payable nonReentrant onlyListed(rollup) {
        require(to != address(0), "TokenEscrow: invalid recipient"); // The rollup could never mint this deposit.
        uint256 balanceBefore = token.balanceOf(address(this));
        token.safeTransferFrom(msg.sender, address(this), amount);
        uint256 received = token.balanceOf(address(this)) - balanceBefore;

        uint256 fee = messageFee();
        require(msg.value >= fee, "TokenEscrow: the value is below messageFee()");
        uint64 index = _sendMessage(rollup, rollupToken, hashDeposit(msg.sender, to, received));
        emit Deposited(index, rollup, msg.sender, to, received);
        if (msg.value > fee) Address.sendValue(payable(msg.sender), msg.value - fee);
    }

    /// @notice Pay an amount of the latest checkpoint to its payee, less what was paid before. Anyone may call this.
    function claim(uint32 rollup, ClaimKind kind, address payee, uint256 amount, Settlement.Sibling[] calldata path)
        external
        nonReentrant
        onlyListed(rollup)
    {
        require(kind == ClaimKind.Withdrawn || settlement.isFrozen(), Settlement.NotFrozen());
        _consumeMessage(rollup, rollupToken, hashClaim(kind, payee, amount), path);
        uint256 due = amount - paid[rollup][kind][payee];
        paid[rollup][kind][payee] = amount;
        token.safeTransfer(payee, due);
    }

    /// @notice After a freeze, return a deposit that had not been minted at the last checkpoint. Anyone may call this.
    function refund(
        uint64 index,
        uint32 rollup,
        address from,
        address to,
        uint256 amount,
        Settlement.Sibling[] calldata path
    ) external nonReentrant onlyListed(rollup) {
        _reclaimMessage(index, rollup, rollupToken, hashDeposit(from, to, amount), path);
        token.safeTransfer(from, amount);
    }
}
