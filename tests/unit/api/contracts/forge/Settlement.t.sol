// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.27;

import {Settlement} from "../../../../../sequencer/api/contracts/src/Settlement.sol";

/// @dev The cheatcodes that these tests use. Declaring them avoids a dependency on forge-std.
interface Vm {
    function addr(uint256 key) external returns (address);
    function assertEq(uint256 left, uint256 right) external;
    function chainId(uint256 id) external;
    function deal(address account, uint256 value) external;
    function expectRevert(bytes calldata data) external;
    function expectPartialRevert(bytes4 selector) external;
    function prank(address sender) external;
    function revertToState(uint256 id) external returns (bool);
    function sign(uint256 key, bytes32 digest) external returns (uint8 v, bytes32 r, bytes32 s);
    function snapshotState() external returns (uint256);
    function warp(uint256 timestamp) external;
}

/// @dev Repeats a call to the contract whenever the contract pays it, and records why that call failed.
contract Reentrant {
    Settlement private settlement;
    bytes private data;
    bytes4 public failure;

    function attack(Settlement target, bytes calldata first, bytes calldata second) external payable {
        (settlement, data) = (target, second);
        (bool isSuccess,) = address(target).call{value: msg.value}(first);
        require(isSuccess);
    }

    receive() external payable {
        (bool isSuccess, bytes memory output) = address(settlement).call(data);
        if (!isSuccess) failure = bytes4(output);
    }
}

contract SettlementTest {
    uint256 private constant FEE = 10_000 gwei;

    receive() external payable {}

    Vm private constant vm = Vm(address(uint160(uint256(keccak256("hevm cheat code")))));
    uint64 private constant START = 1_000_000;
    uint64 private constant DELAY = 7 days;
    address private constant ALICE = address(0xa11ce);
    address private constant BOB = address(0xb0b);

    Settlement private settlement;
    /// @dev Validator i has the private key `firstKey + i`.
    uint256 private firstKey = 1;
    bytes32[] private committee;
    /// @dev The two leaves of the tree that `_next` describes.
    Settlement.Claim[2] private claims;
    bytes32[2] private postedLeaves;

    function setUp() public {
        vm.warp(START);
        committee = _makeCommittee(1, 1);
        settlement = _deploy();
        _deposit(ALICE, 100);
        claims[0] = Settlement.Claim(1, "withdrawal", ALICE, 30);
        claims[1] = Settlement.Claim(2, "balance", BOB, 70);
    }

    function test_B1_checkpoint_signed_for_another_contract_is_rejected() public {
        Settlement.Checkpoint memory checkpoint = _next();
        bytes memory signatures = _sign(checkpoint, 7);
        settlement = _deploy();
        _deposit(ALICE, 100);
        _reject(Settlement.InvalidSignature.selector, checkpoint, 7, signatures);
        _post(checkpoint);
    }

    function test_B1_checkpoint_signed_for_another_chain_is_rejected() public {
        bytes memory signatures = _sign(_next(), 7);
        vm.chainId(5);
        _reject(Settlement.InvalidSignature.selector, _next(), 7, signatures);
    }

    function test_B1_changing_a_signed_field_is_rejected() public {
        bytes memory signatures = _sign(_next(), 7);
        Settlement.Checkpoint[4] memory forged = [_next(), _next(), _next(), _next()];
        forged[0].height += 1;
        forged[1].commitment = "other";
        forged[2].etherRoot = "other";
        forged[3].nextCommitteeHash = "other";
        for (uint256 i = 0; i < forged.length; i++) {
            _reject(Settlement.InvalidSignature.selector, forged[i], 7, signatures);
        }
    }

    function testFuzz_B2_checkpoint_needs_the_power_W_minus_F(uint8 weight, uint8 bits) public {
        (uint256 power, uint256 signers) = (1 + weight % 9, bits % 16);
        committee = _makeCommittee(1, power);
        settlement = _deploy();
        _deposit(ALICE, 100);
        uint256 signed = (signers & 1) * power + (signers >> 1 & 1) + (signers >> 2 & 1) + (signers >> 3);
        Settlement.Checkpoint memory checkpoint = _next();
        bytes memory signatures = _sign(checkpoint, signers);
        if (signed < (power + 3) - (power + 2) / 3) vm.expectPartialRevert(Settlement.NoQuorum.selector);
        settlement.postCheckpoint(checkpoint, committee, signers, signatures);
    }

    function test_B2_too_few_signers_are_rejected() public {
        _reject(Settlement.NoQuorum.selector, _next(), 3, _sign(_next(), 3));
        _reject(Settlement.NoQuorum.selector, _next(), 0, "");
    }

    function test_B2_repeated_missing_or_unknown_signers_are_rejected() public {
        bytes memory repeated = bytes.concat(_sign(_next(), 3), _sign(_next(), 2));
        _reject(Settlement.InvalidSignature.selector, _next(), 7, repeated);
        _reject(Settlement.InvalidSignature.selector, _next(), 3, repeated);
        _reject(Settlement.InvalidSignature.selector, _next(), 7, _sign(_next(), 3));
        _reject(Settlement.InvalidSignature.selector, _next(), 7 + 16, _sign(_next(), 7));
    }

    function test_B2_invalid_signature_does_not_count_for_the_zero_address() public {
        committee = [bytes32(uint256(1))];
        settlement = _deploy();
        _deposit(ALICE, 100);
        _reject(Settlement.InvalidSignature.selector, _next(), 1, new bytes(65));
    }

    function test_B2_retired_signers_are_rejected() public {
        Settlement.Checkpoint memory checkpoint = _next();
        checkpoint.nextCommitteeHash = keccak256(abi.encodePacked(_makeCommittee(11, 1)));
        _post(checkpoint);
        _reject(Settlement.WrongCommittee.selector, _next());
        committee = _makeCommittee(11, 1);
        _reject(Settlement.InvalidSignature.selector, _next());
        firstKey = 11;
        _post(_next());
        vm.assertEq(settlement.anchoredEpochs(), 2);
    }

    function test_B2_replayed_or_skipped_epoch_is_rejected() public {
        Settlement.Checkpoint memory checkpoint = _next();
        _post(checkpoint);
        _reject(Settlement.WrongEpoch.selector, checkpoint);
        checkpoint = _next();
        checkpoint.epoch += 1;
        _reject(Settlement.WrongEpoch.selector, checkpoint);
    }

    function test_B2_height_and_inbox_count_cannot_go_back() public {
        _post(_next());
        Settlement.Checkpoint memory checkpoint = _next();
        checkpoint.height = settlement.anchoredHeight();
        _reject(Settlement.StaleCheckpoint.selector, checkpoint);
        _reject(Settlement.StaleCheckpoint.selector, _covering(0));
    }

    function test_B2_inflated_or_understated_total_is_rejected() public {
        Settlement.Checkpoint memory checkpoint = _next();
        checkpoint.etherTotal = 101;
        _reject(Settlement.WrongTotal.selector, checkpoint);
        checkpoint.etherTotal = 99;
        _reject(Settlement.WrongTotal.selector, checkpoint);
    }

    function test_B2_invented_or_reorganized_deposit_is_rejected() public {
        uint256 fork = vm.snapshotState();
        _deposit(ALICE, 5);
        Settlement.Checkpoint memory checkpoint = _next();
        vm.revertToState(fork);
        _reject(Settlement.WrongInbox.selector, checkpoint);
        _deposit(BOB, 5);
        _reject(Settlement.WrongInbox.selector, checkpoint);
    }

    function test_B5_deposit_needs_its_value_and_returns_the_rest() public {
        vm.deal(BOB, 1 ether);
        vm.prank(BOB);
        vm.expectRevert(abi.encodeWithSelector(Settlement.InsufficientValue.selector, 5 gwei + FEE));
        settlement.deposit{value: 5 gwei + FEE - 1}(1, "recipient", 5);
        vm.prank(BOB);
        settlement.deposit{value: 1 ether}(1, "recipient", 5);
        vm.assertEq(BOB.balance, 1 ether - 5 gwei - FEE);
    }

    function test_B5_deposits_are_positive_and_sum_to_at_most_64_bits() public {
        vm.expectPartialRevert(Settlement.InvalidAmount.selector);
        settlement.deposit(1, "recipient", 0);
        _deposit(BOB, 2 ** 62 - 101);
        vm.expectPartialRevert(Settlement.InvalidAmount.selector);
        settlement.deposit{value: 1 gwei}(1, "recipient", 1);
    }

    function test_B5_plain_transfer_is_rejected() public {
        (bool isSuccess,) = address(settlement).call{value: 1 gwei}("");
        require(!isSuccess);
    }

    function test_B6_second_withdrawal_pays_only_the_increase() public {
        _post(_next());
        settlement.withdraw(claims[0], _path(0));
        vm.expectPartialRevert(Settlement.AlreadyPaid.selector);
        settlement.withdraw(claims[0], _path(0));
        (claims[0].amount, claims[1].amount) = (45, 55);
        _post(_next());
        settlement.withdraw(claims[0], _path(0));
        vm.assertEq(ALICE.balance, 45 gwei);
    }

    function test_B6_another_payee_amount_id_or_kind_is_rejected() public {
        _post(_next());
        Settlement.Claim[4] memory forged = [claims[0], claims[0], claims[0], claims[1]];
        forged[0].payee = BOB;
        forged[1].amount = 31;
        forged[2].id = "other";
        forged[3].kind = 1;
        for (uint256 i = 0; i < forged.length; i++) {
            vm.expectPartialRevert(Settlement.InvalidProof.selector);
            settlement.withdraw(forged[i], _path(i / 3));
        }
    }

    function test_B6_tree_whose_sum_exceeds_the_total_pays_nothing() public {
        claims[1].amount = 71;
        _post(_next());
        vm.expectPartialRevert(Settlement.InvalidProof.selector);
        settlement.withdraw(claims[0], _path(0));
    }

    function test_B6_tree_whose_sum_overflows_pays_nothing() public {
        (claims[0].amount, claims[1].amount) = (101, type(uint128).max);
        _post(_next());
        vm.expectRevert(abi.encodeWithSignature("Panic(uint256)", 0x11));
        settlement.withdraw(claims[0], _path(0));
    }

    function test_B6_false_roots_cannot_take_waiting_deposits() public {
        (claims[0].amount, claims[1].amount) = (100, 0);
        _post(_next());
        settlement.withdraw(claims[0], _path(0));
        claims[0].id = "renamed";
        _post(_next());
        _deposit(BOB, 100);
        vm.expectPartialRevert(Settlement.Insolvent.selector);
        settlement.withdraw(claims[0], _path(0));
    }

    function test_B6_payee_that_refuses_ether_keeps_its_claim() public {
        claims[0].payee = address(settlement);
        _post(_next());
        vm.expectPartialRevert(Settlement.TransferFailed.selector);
        settlement.withdraw(claims[0], _path(0));
    }

    function test_B6_reentrant_withdrawal_is_paid_once() public {
        Reentrant attacker = new Reentrant();
        claims[0].payee = address(attacker);
        _post(_next());
        bytes memory data = abi.encodeCall(Settlement.withdraw, (claims[0], _path(0)));
        attacker.attack(settlement, data, data);
        require(attacker.failure() == Settlement.AlreadyPaid.selector);
        vm.assertEq(address(attacker).balance, 30 gwei);
    }

    function test_B5_reentrant_deposit_cannot_reuse_the_value() public {
        Reentrant attacker = new Reentrant();
        bytes memory data = abi.encodeCall(Settlement.deposit, (1, "recipient", 5));
        attacker.attack{value: 12 gwei + FEE}(settlement, data, data);
        require(attacker.failure() == Settlement.InsufficientValue.selector);
        vm.assertEq(address(settlement).balance, 105 gwei + 2 * FEE);
    }

    function test_B8_forced_item_has_a_size_limit_and_a_fee() public {
        vm.expectPartialRevert(Settlement.InvalidItemSize.selector);
        settlement.force{value: 1 ether}("");
        vm.expectPartialRevert(Settlement.InvalidItemSize.selector);
        settlement.force{value: 1 ether}(new bytes(4097));
        vm.expectPartialRevert(Settlement.InsufficientValue.selector);
        settlement.force{value: 144 * FEE - 1}(new bytes(4096));
        settlement.force{value: 144 * FEE}(new bytes(4096));
        (, uint64 deposited) = settlement.inboxAt(2);
        vm.assertEq(deposited, 100);
    }

    function test_B9_flooding_doubles_the_price_until_the_excess_drains() public {
        bytes memory item = new bytes(4096);
        for (uint256 i = 0; i < 6; i++) {
            vm.assertEq(settlement.forceFee(item.length), 144 * FEE << (144 * i / 256));
            settlement.force{value: settlement.forceFee(item.length)}(item);
        }
        vm.expectRevert(abi.encodeWithSelector(Settlement.InsufficientValue.selector, 80_001 gwei));
        settlement.deposit{value: 1 gwei}(1, "recipient", 1);
        vm.warp(START + 609);
        vm.assertEq(settlement.depositFee(), 2 * FEE);
        vm.warp(START + 610);
        vm.assertEq(settlement.depositFee(), FEE);
    }

    function test_B9_deposits_count_towards_the_excess() public {
        for (uint256 i = 1; i < 256; i++) {
            _deposit(BOB, 1);
        }
        vm.assertEq(settlement.depositFee(), 2 * FEE);
    }

    function test_B9_early_freeze_is_rejected() public {
        vm.warp(START + DELAY - 1);
        _rejectFreeze();
        _post(_next());
        vm.warp(START + 2 * DELAY - 2);
        _rejectFreeze();
        settlement = _deploy();
        vm.warp(START + 100 * DELAY);
        _rejectFreeze();
    }

    function test_B9_checkpoints_that_ignore_an_entry_do_not_delay_the_freeze() public {
        _post(_next());
        settlement.force{value: 16 * FEE}("censored");
        for (uint256 day = 1; day <= 7; day++) {
            vm.warp(START + day * 1 days);
            _post(_covering(2));
        }
        settlement.freeze();
    }

    function test_B9_frozen_contract_accepts_no_entry() public {
        _freeze();
        _reject(Settlement.Frozen.selector, _next());
        vm.expectPartialRevert(Settlement.Frozen.selector);
        settlement.deposit{value: 1 gwei}(1, "recipient", 1);
        vm.expectPartialRevert(Settlement.Frozen.selector);
        settlement.force{value: 16 * FEE}("item");
        vm.expectPartialRevert(Settlement.Frozen.selector);
        settlement.freeze();
    }

    function test_B10_early_exit_or_refund_is_rejected() public {
        _post(_next());
        _deposit(BOB, 5);
        vm.expectPartialRevert(Settlement.NotFrozen.selector);
        settlement.exit(claims[1], _path(1));
        vm.expectPartialRevert(Settlement.NotAWithdrawal.selector);
        settlement.withdraw(claims[1], _path(1));
        vm.expectPartialRevert(Settlement.NotFrozen.selector);
        settlement.refund(2, _encodeDeposit(BOB, 5));
    }

    function test_B10_exits_and_refunds_empty_the_contract_exactly_once() public {
        _post(_next());
        settlement.withdraw(claims[0], _path(0));
        _deposit(BOB, 5);
        _freeze();
        settlement.exit(claims[1], _path(1));
        for (uint256 i = 0; i < 2; i++) {
            vm.expectPartialRevert(Settlement.AlreadyPaid.selector);
            settlement.exit(claims[i], _path(i));
        }
        settlement.refund(2, _encodeDeposit(BOB, 5));
        vm.expectPartialRevert(Settlement.AlreadyPaid.selector);
        settlement.refund(2, _encodeDeposit(BOB, 5));
        vm.assertEq(BOB.balance, 75 gwei);
        vm.assertEq(address(settlement).balance, FEE / 2 + FEE);
    }

    function test_B10_exit_under_an_old_root_or_to_another_payee_is_rejected() public {
        _post(_next());
        (Settlement.Claim memory old, Settlement.Sibling[] memory oldPath) = (claims[1], _path(1));
        (claims[0].amount, claims[1].amount) = (90, 10);
        _post(_next());
        _freeze();
        vm.expectPartialRevert(Settlement.InvalidProof.selector);
        settlement.exit(old, oldPath);
        claims[1].payee = ALICE;
        vm.expectPartialRevert(Settlement.InvalidProof.selector);
        settlement.exit(claims[1], _path(1));
    }

    function test_B10_only_an_authentic_unconsumed_deposit_is_refunded() public {
        _post(_next());
        _deposit(BOB, 5);
        _freeze();
        bytes memory checkpointEntry = abi.encodePacked(uint8(3), uint64(0), uint64(10));
        bytes[5] memory entries =
            [_encodeDeposit(ALICE, 100), checkpointEntry, _encodeDeposit(ALICE, 5), hex"04", _encodeDeposit(BOB, 5)];
        for (uint64 index = 0; index < entries.length; index++) {
            vm.expectPartialRevert(Settlement.NotRefundable.selector);
            settlement.refund(index, entries[index]);
        }
    }

    function test_B10_reentrant_refund_is_paid_once() public {
        Reentrant attacker = new Reentrant();
        _deposit(address(attacker), 5);
        _freeze();
        bytes memory data = abi.encodeCall(Settlement.refund, (1, _encodeDeposit(address(attacker), 5)));
        attacker.attack(settlement, data, data);
        require(attacker.failure() == Settlement.AlreadyPaid.selector);
        vm.assertEq(address(attacker).balance, 5 gwei);
    }

    function _deploy() private returns (Settlement) {
        return new Settlement(keccak256(abi.encodePacked(committee)), DELAY);
    }

    function _makeCommittee(uint256 key, uint256 firstPower) private returns (bytes32[] memory members) {
        members = new bytes32[](4);
        for (uint256 i = 0; i < members.length; i++) {
            members[i] = bytes32(uint256(uint160(vm.addr(key + i))) << 96 | (i == 0 ? firstPower : 1));
        }
    }

    function _deposit(address sender, uint64 amount) private {
        vm.deal(sender, uint256(amount) * 1 gwei + FEE);
        vm.prank(sender);
        settlement.deposit{value: uint256(amount) * 1 gwei + FEE}(1, "recipient", amount);
    }

    function _encodeDeposit(address sender, uint64 amount) private pure returns (bytes memory) {
        return abi.encodePacked(uint8(1), sender, uint32(1), bytes32("recipient"), amount);
    }

    function _freeze() private {
        vm.warp(START + DELAY);
        settlement.freeze();
    }

    function _rejectFreeze() private {
        vm.expectPartialRevert(Settlement.FreezeTooEarly.selector);
        settlement.freeze();
    }

    function _next() private view returns (Settlement.Checkpoint memory) {
        return _covering(settlement.inboxCount());
    }

    function _covering(uint64 count) private view returns (Settlement.Checkpoint memory checkpoint) {
        checkpoint.epoch = settlement.anchoredEpochs();
        checkpoint.height = settlement.anchoredHeight() + 10;
        checkpoint.etherRoot =
            sha256(abi.encodePacked(uint8(1), _hashLeaf(0), claims[0].amount, _hashLeaf(1), claims[1].amount));
        checkpoint.inboxCount = count;
        (checkpoint.inboxHash, checkpoint.etherTotal) = settlement.inboxAt(count);
        checkpoint.nextCommitteeHash = keccak256(abi.encodePacked(committee));
    }

    function _hashLeaf(uint256 index) private view returns (bytes32) {
        Settlement.Claim storage claim = claims[index];
        return sha256(abi.encodePacked(uint8(0), claim.kind, claim.id, claim.payee, claim.amount));
    }

    /// @dev It uses stored digests, because a preceding `expectRevert` would apply to a call of the SHA-256 precompile.
    function _path(uint256 index) private view returns (Settlement.Sibling[] memory path) {
        path = new Settlement.Sibling[](1);
        path[0] = Settlement.Sibling(postedLeaves[1 - index], claims[1 - index].amount, index == 1);
    }

    function _sign(Settlement.Checkpoint memory checkpoint, uint256 signers) private returns (bytes memory output) {
        bytes32 digest = keccak256(abi.encode(block.chainid, address(settlement), checkpoint));
        for (uint256 i = 0; i < 4; i++) {
            if (signers >> i & 1 == 0) continue;
            (uint8 v, bytes32 r, bytes32 s) = vm.sign(firstKey + i, digest);
            output = abi.encodePacked(output, r, s, v);
        }
    }

    function _post(Settlement.Checkpoint memory checkpoint) private {
        settlement.postCheckpoint(checkpoint, committee, 7, _sign(checkpoint, 7));
        postedLeaves = [_hashLeaf(0), _hashLeaf(1)];
    }

    function _reject(bytes4 reason, Settlement.Checkpoint memory checkpoint) private {
        _reject(reason, checkpoint, 7, _sign(checkpoint, 7));
    }

    function _reject(bytes4 reason, Settlement.Checkpoint memory checkpoint, uint256 signers, bytes memory signatures)
        private
    {
        vm.expectPartialRevert(reason);
        settlement.postCheckpoint(checkpoint, committee, signers, signatures);
    }
}
