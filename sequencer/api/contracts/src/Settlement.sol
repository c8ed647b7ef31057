// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.27;

/// @title The settlement contract of a sequencer network
/// @notice Holds the network's ether, queues deposits and forced items, and accepts one checkpoint per epoch. If the
/// checkpoints stop covering the queue, anyone can freeze it and every holder can exit. It has no administrator.
/// @dev specs/extensions/bridge/l1-contract.md defines the rules. The contract checks signatures and totals but not execution, so a
/// quorum of validators can steal the deposits. Every function that sends ether does so after its last write.
contract Settlement {
    /// @notice The state of the network at the end of an epoch. Validators sign it with the chain id and this address.
    struct Checkpoint {
        uint64 epoch;
        uint64 height;
        bytes32 commitment;
        bytes32 etherRoot;
        uint64 etherTotal;
        uint64 inboxCount;
        bytes32 inboxHash;
        bytes32 nextCommitteeHash;
    }

    /// @notice A leaf of the ether sum tree. The amount is in gwei.
    struct Claim {
        uint8 kind;
        bytes32 id;
        address payee;
        uint128 amount;
    }

    /// @notice One step of the path from a leaf to the root.
    struct Sibling {
        bytes32 digest;
        uint128 sum;
        bool isLeft;
    }

    /// @dev The hash chain and the gwei of deposits and fees up to and including one entry, and its time and block.
    struct Prefix {
        bytes32 hash;
        uint64 deposited;
        uint64 fees;
        uint56 time;
        uint64 blockNumber;
        bool isRefunded;
    }

    uint8 private constant DEPOSIT_ENTRY = 1;
    uint8 private constant FORCED_ENTRY = 2;
    uint8 private constant CHECKPOINT_ENTRY = 3;
    uint8 private constant FREEZE_ENTRY = 4;
    uint8 private constant WITHDRAWAL_CLAIM = 1;
    uint256 private constant SIGNATURE_BYTES = 65;
    /// @dev The circuits of validity rollups cannot handle a greater balance (Z1).
    uint64 private constant MAX_SUPPLY = 2 ** 62 - 1;

    /// @notice The size limit of a forced item.
    uint256 public constant MAX_ITEM_BYTES = 4096;
    /// @notice The load that the network is assumed to consume per second. Fees rise while more arrives. A deposit is
    /// one unit of load, which stands for one step to prove or 256 bytes of state.
    uint256 public constant UNITS_PER_SECOND = 1;
    /// @notice The price of a unit doubles with every DOUBLING_UNITS of excess.
    uint256 public constant DOUBLING_UNITS = 256;
    /// @notice The price of a unit without an excess, in wei.
    uint256 public constant BASE_PRICE = 10_000 gwei;

    /// @notice The number of accepted checkpoints, which is also the epoch of the next one.
    uint64 public anchoredEpochs;
    /// @notice The height of the latest checkpoint.
    uint64 public anchoredHeight;
    /// @notice The number of entries in the inbox.
    uint56 public inboxCount;
    /// @notice The number of inbox entries that the latest checkpoint covers.
    uint64 public consumedCount;
    /// @notice Whether the contract has been frozen, which is permanent.
    bool public isFrozen;

    /// @notice The hash of the committee that must sign the next checkpoint.
    bytes32 public committeeHash;
    /// @notice The hash of the root and the total of the latest checkpoint's ether sum tree.
    /// @dev Unlike the root of an empty tree it is never zero, so that no checkpoint pays for filling an empty slot.
    bytes32 public treeHash;

    // These two are not immutables, so that every deployment has exactly the code of the published artifact.
    /// @notice The seconds for which an entry must remain uncovered before anyone can freeze the contract.
    uint64 public freezeDelay;
    /// @notice The number of the block that created the contract. No earlier block has its events.
    uint64 public deploymentBlock;
    /// @notice The gwei paid for claims so far.
    uint64 public totalPaid;
    uint24 private excess;
    uint40 private excessTime;

    /// @notice The gwei paid so far for a claim id and a payee.
    mapping(bytes32 id => mapping(address payee => uint128)) public paid;
    /// @dev Element n describes the first n entries, so element 0 is the empty inbox.
    mapping(uint64 count => Prefix) private prefixes;

    /// @notice An entry was appended to the inbox. `inboxHash` is the hash chain including it.
    event InboxEntry(uint64 indexed index, bytes entry, bytes32 inboxHash);
    /// @notice A checkpoint was accepted. `commitment` can serve as a light client's trusted starting point.
    event CheckpointAccepted(uint64 indexed epoch, uint64 height, bytes32 commitment);
    /// @notice The checkpoints from `epoch` on belong to the network whose genesis has this hash.
    event HandedOver(uint64 indexed epoch, bytes32 network);
    /// @notice A withdrawal or an exit paid `amount` gwei.
    event ClaimPaid(bytes32 indexed id, address indexed payee, uint128 amount);
    /// @notice The deposit at an inbox index was returned to its sender.
    event DepositRefunded(uint64 indexed index, address indexed sender, uint64 amount);

    error InvalidConfiguration();
    error Frozen();
    error NotFrozen();
    error FreezeTooEarly(uint256 freezableAt);
    error InvalidAmount();
    error InvalidItemSize();
    error InsufficientValue(uint256 required);
    error WrongEpoch(uint64 expected);
    error StaleCheckpoint();
    error WrongInbox();
    error WrongTotal();
    error WrongCommittee();
    error InvalidSignature();
    error NoQuorum();
    error NotAWithdrawal();
    error InvalidProof();
    error AlreadyPaid();
    error Insolvent();
    error NotRefundable();
    error TransferFailed();

    modifier whileLive() {
        require(!isFrozen, Frozen());
        _;
    }

    modifier whenFrozen() {
        require(isFrozen, NotFrozen());
        _;
    }

    /// @param genesisCommitteeHash The hash of the committee of epoch 0.
    /// @param freezeDelay_ In seconds. It must be well above two epochs plus the time that L1 blocks take to finalize.
    constructor(bytes32 genesisCommitteeHash, uint64 freezeDelay_) {
        require(genesisCommitteeHash != 0 && freezeDelay_ != 0, InvalidConfiguration());
        committeeHash = genesisCommitteeHash;
        freezeDelay = freezeDelay_;
        deploymentBlock = uint64(block.number);
        treeHash = _hashTree(0, 0);
    }

    /// @notice Send ether to an account on a rollup (B5). If the destination is invalid, the caller can withdraw it.
    /// @dev The value must cover the amount and `depositFee()`. The rest is returned.
    /// @param recipient The account's address. An Ethereum address is padded with zeros on the left.
    /// @param amount In gwei. The sum of all deposits ever made must fit in 62 bits.
    function deposit(uint32 rollup, bytes32 recipient, uint64 amount) external payable whileLive {
        require(amount != 0 && amount <= MAX_SUPPLY - prefixes[inboxCount].deposited, InvalidAmount());
        uint256 fee = depositFee();
        _addLoad(1);
        _append(abi.encodePacked(DEPOSIT_ENTRY, msg.sender, rollup, recipient, amount), amount, fee);
        _collect(uint256(amount) * 1 gwei + fee);
    }

    /// @notice Queue a signed item, which the network must execute or else let the contract freeze (B8).
    /// @dev The value must cover `forceFee(item.length)`. The rest is returned.
    function force(bytes calldata item) external payable whileLive {
        require(item.length != 0 && item.length <= MAX_ITEM_BYTES, InvalidItemSize());
        uint256 cost = forceFee(item.length);
        _addLoad(_countUnits(item.length));
        _append(abi.encodePacked(FORCED_ENTRY, msg.sender, item), 0, cost);
        _collect(cost);
    }

    /// @notice Accept the checkpoint of the next epoch from anyone, who gets half of the fees that it covers (B1, B2).
    /// @param committee The epoch's validators in index order, each as a 20-byte address and a 12-byte power.
    /// @param signers A bitmap in which bit i stands for validator i.
    /// @param signatures The signers' 65-byte signatures (r, s, v) in index order.
    function postCheckpoint(
        Checkpoint calldata checkpoint,
        bytes32[] calldata committee,
        uint256 signers,
        bytes calldata signatures
    ) external whileLive {
        require(checkpoint.epoch == anchoredEpochs, WrongEpoch(anchoredEpochs));
        require(checkpoint.height > anchoredHeight && checkpoint.inboxCount >= consumedCount, StaleCheckpoint());
        require(checkpoint.inboxCount <= inboxCount, WrongInbox());
        require(checkpoint.inboxHash == prefixes[checkpoint.inboxCount].hash, WrongInbox());
        require(checkpoint.etherTotal == prefixes[checkpoint.inboxCount].deposited, WrongTotal());
        require(keccak256(abi.encodePacked(committee)) == committeeHash, WrongCommittee());
        _verifyQuorum(keccak256(abi.encode(block.chainid, address(this), checkpoint)), committee, signers, signatures);

        uint256 fees = prefixes[checkpoint.inboxCount].fees - prefixes[consumedCount].fees;
        anchoredEpochs = checkpoint.epoch + 1;
        anchoredHeight = checkpoint.height;
        consumedCount = checkpoint.inboxCount;
        committeeHash = checkpoint.nextCommitteeHash;
        treeHash = _hashTree(checkpoint.etherRoot, checkpoint.etherTotal);
        emit CheckpointAccepted(checkpoint.epoch, checkpoint.height, checkpoint.commitment);
        // No checkpoint covers its own entry, so a network that stops can always be frozen.
        _append(abi.encodePacked(CHECKPOINT_ENTRY, checkpoint.epoch, checkpoint.height), 0, 0);
        // The other half stays here for good, so that a relayer cannot flood the inbox for free.
        if (fees != 0) _send(msg.sender, fees * 1 gwei / 2);
    }

    /// @notice Give the contract to a continuation, whose validators resume from the certified state (U5).
    /// @dev The committee of the next checkpoint must approve, so this trusts nobody new. The freeze deadline stays.
    /// @param network The hash of the continuation's genesis.
    /// @param nextCommitteeHash The hash of its first committee, which signs the next checkpoint.
    function handOver(
        bytes32 network,
        bytes32 nextCommitteeHash,
        bytes32[] calldata committee,
        uint256 signers,
        bytes calldata signatures
    ) external whileLive {
        require(keccak256(abi.encodePacked(committee)) == committeeHash, WrongCommittee());
        // The same committee could still post a checkpoint that the predecessor has signed.
        require(nextCommitteeHash != committeeHash, WrongCommittee());
        bytes32 digest = keccak256(abi.encode(block.chainid, address(this), anchoredEpochs, network, nextCommitteeHash));
        _verifyQuorum(digest, committee, signers, signatures);

        committeeHash = nextCommitteeHash;
        emit HandedOver(anchoredEpochs, network);
    }

    /// @notice Pay a withdrawal leaf of the latest checkpoint to its payee, less what it was paid before (B6).
    function withdraw(Claim calldata claim, Sibling[] calldata path) external {
        require(claim.kind == WITHDRAWAL_CLAIM, NotAWithdrawal());
        _payClaim(claim, path);
    }

    /// @notice Stop deposits, forced items and checkpoints for good, once `freezableAt()` has been reached (B9).
    function freeze() external whileLive {
        require(block.timestamp >= freezableAt(), FreezeTooEarly(freezableAt()));
        isFrozen = true;
        _append(abi.encodePacked(FREEZE_ENTRY), 0, 0);
    }

    /// @notice After the freeze, pay a leaf of any kind of the last checkpoint to its payee (B10).
    function exit(Claim calldata claim, Sibling[] calldata path) external whenFrozen {
        _payClaim(claim, path);
    }

    /// @notice After the freeze, return a deposit that the last checkpoint does not cover to its sender (B10).
    /// @param entry The bytes of the `InboxEntry` event with this index.
    function refund(uint64 index, bytes calldata entry) external whenFrozen {
        require(index >= consumedCount && index < inboxCount, NotRefundable());
        Prefix storage previous = prefixes[index];
        Prefix storage prefix = prefixes[index + 1];
        require(prefix.hash == _link(previous.hash, entry) && uint8(entry[0]) == DEPOSIT_ENTRY, NotRefundable());
        require(!prefix.isRefunded, AlreadyPaid());
        prefix.isRefunded = true;
        address sender = address(bytes20(entry[1:21]));
        uint64 amount = prefix.deposited - previous.deposited;
        emit DepositRefunded(index, sender, amount);
        _send(sender, uint256(amount) * 1 gwei);
    }

    /// @notice The hash chain over the first `count` entries, and the gwei that they deposited. Both are zero if
    /// the inbox has fewer entries.
    function inboxAt(uint64 count) external view returns (bytes32 inboxHash, uint64 deposited) {
        return (prefixes[count].hash, prefixes[count].deposited);
    }

    /// @notice The number of the block that emitted the entry with this index, or zero if there is no such entry. It
    /// spares readers a search through the logs.
    function entryBlock(uint64 index) external view returns (uint64) {
        return prefixes[index + 1].blockNumber;
    }

    /// @notice Whether the entry with this index is a deposit that has been refunded.
    function isRefunded(uint64 index) external view returns (bool) {
        return prefixes[index + 1].isRefunded;
    }

    /// @notice The timestamp from which `freeze` succeeds, unless a checkpoint covers the oldest waiting entry first.
    /// It is the largest uint256 while no entry waits.
    function freezableAt() public view returns (uint256) {
        if (consumedCount == inboxCount) return type(uint256).max;
        return uint256(prefixes[consumedCount + 1].time) + freezeDelay;
    }

    /// @notice The current fee for a deposit in wei.
    function depositFee() public view returns (uint256) {
        return _getPrice();
    }

    /// @notice The current fee in wei for forcing an item of this size.
    function forceFee(uint256 itemBytes) public view returns (uint256) {
        return _countUnits(itemBytes) * _getPrice();
    }

    /// @dev The 500,000 gas of a forced item (B8) can add about 4 KiB of state. Its operations add state and steps in
    /// proportion to their size, and no `send` is shorter than 32 bytes.
    function _countUnits(uint256 itemBytes) private pure returns (uint256) {
        return 16 + itemBytes / 32;
    }

    /// @dev An exponential price, as in EIP-7002, bounds the excess. A fixed quota would let an attacker lock others
    /// out at a fixed cost.
    function _getPrice() private view returns (uint256) {
        return BASE_PRICE * 2 ** (_getExcess() / DOUBLING_UNITS);
    }

    function _getExcess() private view returns (uint256) {
        uint256 drained = (block.timestamp - excessTime) * UNITS_PER_SECOND;
        return excess > drained ? excess - drained : 0;
    }

    function _addLoad(uint256 units) private {
        // The price overflows, and so reverts, long before the excess needs 24 bits.
        excess = uint24(_getExcess() + units);
        excessTime = uint40(block.timestamp);
    }

    function _append(bytes memory entry, uint64 amount, uint256 fee) private {
        uint64 index = inboxCount++;
        bytes32 hash = _link(prefixes[index].hash, entry);
        uint64 deposited = prefixes[index].deposited + amount;
        uint64 fees = prefixes[index].fees + uint64(fee / 1 gwei);
        prefixes[index + 1] = Prefix(hash, deposited, fees, uint56(block.timestamp), uint64(block.number), false);
        emit InboxEntry(index, entry, hash);
    }

    function _link(bytes32 previous, bytes memory entry) private pure returns (bytes32) {
        return keccak256(abi.encodePacked(previous, keccak256(entry)));
    }

    /// @dev A quorum has a power of at least W - F, where F is the largest power below a third of the total W (G1).
    function _verifyQuorum(bytes32 digest, bytes32[] calldata committee, uint256 signers, bytes calldata signatures)
        private
        pure
    {
        uint256 totalPower;
        uint256 signedPower;
        for (uint256 i = 0; i < committee.length; i++) {
            uint96 power = uint96(uint256(committee[i]));
            totalPower += power;
            if ((signers >> i) & 1 == 1) {
                require(_recover(digest, signatures) == address(bytes20(committee[i])), InvalidSignature());
                signatures = signatures[SIGNATURE_BYTES:];
                signedPower += power;
            }
        }
        require(signatures.length == 0 && signers >> committee.length == 0, InvalidSignature());
        require(3 * signedPower > 2 * totalPower, NoQuorum());
    }

    /// @dev Recovers the signer of the first signature. Malleability is harmless, because each validator counts once.
    function _recover(bytes32 digest, bytes calldata signatures) private pure returns (address signer) {
        require(signatures.length >= SIGNATURE_BYTES, InvalidSignature());
        signer = ecrecover(digest, uint8(signatures[64]), bytes32(signatures[:32]), bytes32(signatures[32:64]));
        require(signer != address(0), InvalidSignature());
    }

    function _payClaim(Claim calldata claim, Sibling[] calldata path) private {
        bytes32 digest = sha256(abi.encodePacked(uint8(0), claim.kind, claim.id, claim.payee, claim.amount));
        uint128 sum = claim.amount;
        for (uint256 i = 0; i < path.length; i++) {
            Sibling calldata sibling = path[i];
            digest = sibling.isLeft
                ? _hashNode(sibling.digest, sibling.sum, digest, sum)
                : _hashNode(digest, sum, sibling.digest, sibling.sum);
            sum += sibling.sum;
        }
        require(_hashTree(digest, sum) == treeHash, InvalidProof());

        uint128 paidBefore = paid[claim.id][claim.payee];
        require(claim.amount > paidBefore, AlreadyPaid());
        uint128 due = claim.amount - paidBefore;
        // Even a false root cannot reach the deposits that wait in the inbox.
        require(totalPaid + due <= sum, Insolvent());
        paid[claim.id][claim.payee] = claim.amount;
        totalPaid += uint64(due);
        emit ClaimPaid(claim.id, claim.payee, due);
        _send(claim.payee, uint256(due) * 1 gwei);
    }

    function _hashTree(bytes32 root, uint128 total) private pure returns (bytes32) {
        return keccak256(abi.encode(root, total));
    }

    function _hashNode(bytes32 left, uint128 leftSum, bytes32 right, uint128 rightSum) private pure returns (bytes32) {
        return sha256(abi.encodePacked(uint8(1), left, leftSum, right, rightSum));
    }

    function _collect(uint256 cost) private {
        require(msg.value >= cost, InsufficientValue(cost));
        if (msg.value > cost) _send(msg.sender, msg.value - cost);
    }

    function _send(address recipient, uint256 value) private {
        (bool isSuccess,) = recipient.call{value: value}("");
        require(isSuccess, TransferFailed());
    }
}
