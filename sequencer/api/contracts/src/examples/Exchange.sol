// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {Token} from "../Token.sol";
import {MultiChain} from "./MultiChain.sol";
import {hashTypedData, isSignedBy} from "./TypedData.sol";

/// @notice Settles signed limit orders that sell a token on one chain for a token on another. Anyone may match two
/// orders in one transaction. Tokens go from maker to maker, so neither the matcher nor this contract holds any.
/// @dev A token must return true from a transfer and move exactly the stated amount.
contract Exchange is MultiChain {
    /// @dev The instance on `sellChain` records an order's fills. The maker signs for that instance.
    struct Order {
        address maker;
        uint256 sellChain;
        Token sellToken;
        uint128 sellAmount;
        uint256 buyChain;
        Token buyToken;
        uint128 buyAmount;
        uint64 expiry; // The last timestamp at which the order is valid.
        bytes32 salt;
    }

    struct Fill {
        Order order;
        bytes signature;
        uint128 amount; // The part of `sellAmount` that the maker gives.
    }

    bytes32 private constant ORDER_TYPE = keccak256(
        "Order(address maker,uint256 sellChain,address sellToken,uint128 sellAmount,uint256 buyChain,"
        "address buyToken,uint128 buyAmount,uint64 expiry,bytes32 salt)"
    );

    /// @notice The amount that an order has sold, by its EIP-712 digest. A cancelled order counts as filled.
    mapping(bytes32 => uint256) public filled;

    event Filled(bytes32 indexed id, address indexed maker, uint256 amount);
    event Cancelled(bytes32 indexed id);

    /// @notice Names the order that is at fault, so that a matcher can remove it and keep the other.
    error Unfillable(bytes32 id, string reason);

    /// @notice Fills two opposite orders. Each maker gets its own limit price, and `beneficiary` gets the rest.
    function matchOrders(Fill calldata first, Fill calldata second, address beneficiary) external {
        require(first.order.sellChain == block.chainid, "Exchange: wrong chain");
        require(_buysFrom(first.order, second.order) && _buysFrom(second.order, first.order), "Exchange: other tokens");
        (uint256 firstPrice, uint256 secondPrice) = (_getPrice(first), _getPrice(second));
        require(firstPrice <= second.amount && secondPrice <= first.amount, "Exchange: below a limit price");
        _deliver(first, second.order.maker, secondPrice, beneficiary);
        bytes memory data = abi.encodeCall(this.deliver, (second, first.order.maker, firstPrice, beneficiary));
        _callInstance(second.order.sellChain, data);
    }

    /// @notice The second half of `matchOrders`. Only the instance that has paid the maker may call it.
    function deliver(Fill calldata fill, address buyer, uint256 price, address beneficiary)
        external
        onlyInstance(fill.order.buyChain)
        returns (bool)
    {
        _deliver(fill, buyer, price, beneficiary);
        return true;
    }

    /// @notice Cancels the rest of the caller's order.
    function cancel(Order calldata order) external {
        require(order.sellChain == block.chainid, "Exchange: wrong chain");
        require(msg.sender == order.maker, "Exchange: not the maker");
        bytes32 id = _hashOrder(order);
        filled[id] = order.sellAmount;
        emit Cancelled(id);
    }

    /// @notice How much an order of this chain can sell now, given its expiry and fills and the maker's funds.
    function getAvailable(Order calldata order) external view returns (uint256) {
        if (order.sellChain != block.chainid || block.timestamp > order.expiry) return 0;
        uint256 funds =
            _min(order.sellToken.balanceOf(order.maker), order.sellToken.allowance(order.maker, address(this)));
        return _min(funds, order.sellAmount - filled[_hashOrder(order)]);
    }

    /// @dev Takes the amount of the fill from its maker, of which `buyer` gets `price`.
    function _deliver(Fill calldata fill, address buyer, uint256 price, address beneficiary) private {
        Order calldata order = fill.order;
        bytes32 id = _hashOrder(order);
        if (!isSignedBy(order.maker, id, fill.signature)) revert Unfillable(id, "bad signature");
        if (block.timestamp > order.expiry) revert Unfillable(id, "expired");
        if ((filled[id] += fill.amount) > order.sellAmount) revert Unfillable(id, "filled or cancelled");
        emit Filled(id, order.maker, fill.amount);
        if (!_pay(order, buyer, price) || !_pay(order, beneficiary, fill.amount - price)) {
            revert Unfillable(id, "transfer failed");
        }
    }

    function _pay(Order calldata order, address to, uint256 amount) private returns (bool) {
        if (amount == 0) return true;
        try order.sellToken.transferFrom(order.maker, to, amount) returns (bool isSuccess) {
            return isSuccess;
        } catch {
            return false;
        }
    }

    /// @dev What the maker must receive for a fill. It rounds up, so that many small fills cannot lower the price.
    function _getPrice(Fill calldata fill) private pure returns (uint256) {
        require(fill.amount != 0 && fill.order.sellAmount != 0, "Exchange: zero amount");
        return (uint256(fill.amount) * fill.order.buyAmount + fill.order.sellAmount - 1) / fill.order.sellAmount;
    }

    function _buysFrom(Order calldata buyer, Order calldata seller) private pure returns (bool) {
        return buyer.buyChain == seller.sellChain && buyer.buyToken == seller.sellToken;
    }

    function _hashOrder(Order calldata order) private view returns (bytes32) {
        return hashTypedData("Exchange", address(this), keccak256(abi.encode(ORDER_TYPE, order)));
    }

    function _min(uint256 first, uint256 second) private pure returns (uint256) {
        return first < second ? first : second;
    }
}
