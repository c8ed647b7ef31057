// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {Token} from "../Token.sol";
import {MultiChain} from "./MultiChain.sol";

/// @notice Lends a token on one rollup, the home chain, against collateral on up to four rollups.
/// The instance on the home chain records all positions and the price. The instance on each collateral chain holds that
/// chain's tokens and pays when the home chain calls it. One chain may have both roles.
/// @dev Tokens must return true from a transfer and move exactly the stated amount.
contract Margin is MultiChain {
    /// @dev Amounts and prices have 112 bits, so no product in a liquidation can overflow.
    struct Position {
        uint112 collateral; // The sum over all chains.
        uint112 debt;
        uint32 index; // The position in `loans`, or 0 without debt.
    }

    uint256 public constant INITIAL_COVER_PERCENT = 150;
    uint256 public constant MAINTENANCE_COVER_PERCENT = 120;
    uint256 public constant SEIZURE_PERCENT = 105;
    /// @dev These three constants bound the gas that a liquidation requires, whatever the borrowers do.
    uint256 public constant MIN_LIQUIDATIONS = 8;
    uint256 public constant MAX_LOANS = 65535;
    uint256 public constant MAX_CHAINS = 4;
    /// @dev Enough to liquidate one more account in the largest market.
    uint256 private constant GAS_RESERVE = 500_000;
    uint256 private constant PRICE_SCALE = 1e18;

    address public immutable lender;
    address public immutable oracle;
    uint256 public immutable homeChain;
    Token public immutable debtToken;
    uint256 public immutable minDebt;
    /// @notice In seconds.
    uint256 public immutable maxPriceAge;

    mapping(address => Position) public positions;
    /// @notice An account's collateral by chain id.
    mapping(address => mapping(uint256 => uint256)) public pledged;
    /// @notice The collateral that the lender has seized and not yet collected, by chain id.
    mapping(uint256 => uint256) public seized;
    /// @notice Base units of debt per 10^18 base units of collateral.
    uint112 public price;
    uint64 public priceTime;
    uint32 public loanCount;
    /// @notice A binary max-heap of borrowers by debt per collateral, starting at 1. Its order is the same at any price.
    mapping(uint256 => address) public loans;
    mapping(uint256 => Token) public collateralTokens;
    uint256[] public collateralChains;

    event PriceSet(uint256 price, uint256 time);
    event PositionChanged(address indexed account, uint256 collateral, uint256 debt);
    event Liquidated(address indexed account, uint256 debt, uint256 seized);

    modifier onlyHome() {
        require(block.chainid == homeChain, "Margin: not the home chain");
        _;
    }

    /// @param chainIds The collateral chains, in the order in which a liquidation takes from them.
    /// @param tokens The collateral token on each. The market values them all at one price.
    constructor(
        address lender_,
        address oracle_,
        uint256 homeChain_,
        Token debtToken_,
        uint256 minDebt_,
        uint256 maxPriceAge_,
        uint256[] memory chainIds,
        Token[] memory tokens
    ) {
        require(chainIds.length != 0 && chainIds.length <= MAX_CHAINS, "Margin: list 1 to 4 chains");
        require(tokens.length == chainIds.length, "Margin: list one token per chain");
        for (uint256 i = 0; i < chainIds.length; i++) {
            require(address(tokens[i]) != address(0), "Margin: zero token address");
            require(address(collateralTokens[chainIds[i]]) == address(0), "Margin: duplicate chain");
            collateralTokens[chainIds[i]] = tokens[i];
        }
        collateralChains = chainIds;
        lender = lender_;
        oracle = oracle_;
        homeChain = homeChain_;
        debtToken = debtToken_;
        minDebt = minDebt_;
        maxPriceAge = maxPriceAge_;
    }

    // Functions for the collateral chains.

    /// @notice Locks the caller's tokens as collateral of `account`.
    function pledge(address account, uint112 amount) external {
        require(_getToken(block.chainid).transferFrom(msg.sender, address(this), amount), "Margin: transfer failed");
        _callInstance(homeChain, abi.encodeCall(this.creditPledge, (block.chainid, account, amount)));
    }

    /// @notice Pays out collateral that the home chain has released or seized.
    function pay(address to, uint256 amount) external onlyInstance(homeChain) returns (bool) {
        require(_getToken(block.chainid).transfer(to, amount), "Margin: transfer failed");
        return true;
    }

    // Functions for the home chain.

    /// @notice Records a pledge on the chain `chainId`.
    function creditPledge(uint256 chainId, address account, uint112 amount)
        external
        onlyInstance(chainId)
        returns (bool)
    {
        pledged[account][chainId] += amount;
        _update(account, positions[account].collateral + amount, positions[account].debt);
        return true;
    }

    /// @notice Pays the seized collateral on the chain `chainId` to the lender. Anyone may call it.
    function collect(uint256 chainId) external onlyHome {
        uint256 amount = seized[chainId];
        seized[chainId] = 0;
        _callInstance(chainId, abi.encodeCall(this.pay, (lender, amount)));
    }

    /// @notice Returns the caller's collateral on the chain `chainId`.
    function release(uint256 chainId, uint112 amount) external onlyHome {
        require(amount <= pledged[msg.sender][chainId], "Margin: exceeds the pledge");
        pledged[msg.sender][chainId] -= amount;
        _update(msg.sender, positions[msg.sender].collateral - amount, positions[msg.sender].debt);
        _requireInitialCover(msg.sender);
        _callInstance(chainId, abi.encodeCall(this.pay, (msg.sender, amount)));
    }

    /// @notice Pays the caller from the lender's balance. The lender's allowance limits the total.
    function borrow(uint112 amount) external onlyHome {
        _update(msg.sender, positions[msg.sender].collateral, positions[msg.sender].debt + amount);
        _requireInitialCover(msg.sender);
        require(debtToken.transferFrom(lender, msg.sender, amount), "Margin: transfer failed");
    }

    /// @notice Repays the caller's debt, or `amount` of it if that is less.
    function repay(uint112 amount) external onlyHome {
        Position memory position = positions[msg.sender];
        if (amount > position.debt) amount = position.debt;
        _update(msg.sender, position.collateral, position.debt - amount);
        require(debtToken.transferFrom(msg.sender, lender, amount), "Margin: transfer failed");
    }

    /// @notice Sets the price and calls `liquidate`.
    /// @param time When the oracle observed the price. A transaction that was delayed does not make an old price fresh.
    function setPrice(uint112 price_, uint64 time) external {
        require(msg.sender == oracle, "Margin: not the oracle");
        require(price_ != 0, "Margin: zero price");
        require(time >= priceTime && time <= block.timestamp, "Margin: price time out of order");
        (price, priceTime) = (price_, time);
        emit PriceSet(price_, time);
        liquidate();
    }

    /// @notice Liquidates the accounts below the maintenance cover, worst first. After MIN_LIQUIDATIONS of them, it stops
    /// when gas runs low. Anyone may call it.
    /// @dev It calls neither a token nor another chain, so nothing there can make it revert.
    function liquidate() public onlyHome {
        _requireFreshPrice();
        for (uint256 count = 0; needsLiquidation(); count++) {
            if (count >= MIN_LIQUIDATIONS && gasleft() < GAS_RESERVE) break;
            _seize(loans[1]);
        }
    }

    /// @notice Whether any account is below the maintenance cover at the latest price.
    function needsLiquidation() public view returns (bool) {
        return loanCount != 0 && !_isCovered(loans[1], MAINTENANCE_COVER_PERCENT);
    }

    /// @dev Cancels the debt, and adds the collateral that it takes on each chain to `seized`.
    function _seize(address account) private {
        Position memory position = positions[account];
        // This is the only division of an amount, and it rounds up, in favour of the lender.
        uint256 divisor = uint256(price) * 100;
        uint256 total = (uint256(position.debt) * SEIZURE_PERCENT * PRICE_SCALE + divisor - 1) / divisor;
        if (total > position.collateral) total = position.collateral;
        uint256 remaining = total;
        for (uint256 i = 0; remaining != 0; i++) {
            uint256 chainId = collateralChains[i];
            uint256 available = pledged[account][chainId];
            uint256 amount = available < remaining ? available : remaining;
            pledged[account][chainId] = available - amount;
            seized[chainId] += amount;
            remaining -= amount;
        }
        _update(account, position.collateral - uint112(total), 0);
        emit Liquidated(account, position.debt, total);
    }

    /// @dev Stores a position and restores the order of the heap.
    function _update(address account, uint112 collateral, uint112 debt) private {
        require(debt == 0 || debt >= minDebt, "Margin: below the minimum loan");
        uint32 index = positions[account].index;
        positions[account] = Position(collateral, debt, 0);
        if (debt != 0) {
            if (index == 0) {
                require(loanCount < MAX_LOANS, "Margin: too many loans");
                index = ++loanCount;
            }
            _sift(account, index);
        } else if (index != 0) {
            address last = loans[loanCount];
            delete loans[loanCount--];
            if (last != account) _sift(last, index);
        }
        emit PositionChanged(account, collateral, debt);
    }

    /// @dev Inserts `account` into the heap, starting from the vacant place `index`.
    function _sift(address account, uint32 index) private {
        while (index > 1 && _isWorse(account, loans[index / 2])) {
            _place(loans[index / 2], index);
            index /= 2;
        }
        uint32 count = loanCount;
        for (uint32 child = 2 * index; child <= count; child = 2 * index) {
            if (child < count && _isWorse(loans[child + 1], loans[child])) child++;
            if (!_isWorse(loans[child], account)) break;
            _place(loans[child], index);
            index = child;
        }
        _place(account, index);
    }

    function _place(address account, uint32 index) private {
        loans[index] = account;
        positions[account].index = index;
    }

    function _isWorse(address first, address second) private view returns (bool) {
        Position storage a = positions[first];
        Position storage b = positions[second];
        return uint256(a.debt) * b.collateral > uint256(b.debt) * a.collateral;
    }

    function _isCovered(address account, uint256 percent) private view returns (bool) {
        Position storage position = positions[account];
        return uint256(position.collateral) * price * 100 >= uint256(position.debt) * percent * PRICE_SCALE;
    }

    /// @dev An account without debt needs no price, so it can leave even if the oracle has stopped.
    function _requireInitialCover(address account) private view {
        if (positions[account].debt == 0) return;
        _requireFreshPrice();
        require(_isCovered(account, INITIAL_COVER_PERCENT), "Margin: insufficient collateral");
    }

    function _requireFreshPrice() private view {
        require(price != 0 && block.timestamp - priceTime <= maxPriceAge, "Margin: stale price");
    }

    function _getToken(uint256 chainId) private view returns (Token token) {
        token = collateralTokens[chainId];
        require(address(token) != address(0), "Margin: not a collateral chain");
    }
}
