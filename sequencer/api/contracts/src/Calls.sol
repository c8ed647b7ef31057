// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.28;

import {CALLS, ICalls} from "./ICalls.sol";

/// @notice The contract side of sequencer/protocol/ethereum/cross_chain.py.
contract Calls is ICalls {
    /// @dev The node runs this contract's calls to the switch on another chain. Their input is the chain id, the sender,
    /// the target and the calldata.
    address private constant SWITCH = address(0xb0d4);

    /// @dev A new proxy reads its target from here, because arguments in its initcode would change its address.
    uint256 public transient proxyChainId;
    address public transient proxyTarget;

    function call(uint256 chainId, address target, bytes calldata data) external returns (bytes memory) {
        (bool isSuccess, bytes memory output) = SWITCH.call(_encode(chainId, msg.sender, target, data));
        return _verify(isSuccess, output);
    }

    function staticcall(uint256 chainId, address target, bytes calldata data) external view returns (bytes memory) {
        (bool isSuccess, bytes memory output) = SWITCH.staticcall(_encode(chainId, msg.sender, target, data));
        return _verify(isSuccess, output);
    }

    /// @notice Lets the proxy of `target`, and nobody else, call `target` in the name of `sender`.
    function forward(uint256 chainId, address target, address sender, bytes calldata data)
        external
        returns (bytes memory)
    {
        require(msg.sender == aliasOf(chainId, target), "Calls: only the proxy may forward");
        (bool isSuccess, bytes memory output) = SWITCH.call(_encode(chainId, sender, target, data));
        return _verify(isSuccess, output);
    }

    function deployProxy(uint256 chainId, address target) external returns (address proxy) {
        proxy = aliasOf(chainId, target);
        if (proxy.code.length == 0) {
            (proxyChainId, proxyTarget) = (chainId, target);
            new CallProxy{salt: keccak256(abi.encode(chainId, target))}();
        }
    }

    function aliasOf(uint256 chainId, address account) public pure returns (address) {
        bytes32 salt = keccak256(abi.encode(chainId, account));
        bytes32 initcodeHash = keccak256(type(CallProxy).creationCode);
        return address(uint160(uint256(keccak256(abi.encodePacked(hex"ff", CALLS, salt, initcodeHash)))));
    }

    function _encode(uint256 chainId, address sender, address target, bytes calldata data)
        private
        view
        returns (bytes memory)
    {
        // A remote caller has the address of its own proxy, so `forward` would let it name any sender.
        require(target != address(CALLS), "Calls: the target must not be Calls");
        return abi.encodePacked(chainId, aliasOf(block.chainid, sender), target, data);
    }

    function _verify(bool isSuccess, bytes memory output) private pure returns (bytes memory) {
        if (!isSuccess) {
            assembly ("memory-safe") {
                revert(add(output, 32), mload(output))
            }
        }
        return output;
    }
}

/// @notice Lives at the alias of an account of another chain, and passes calls on to that account.
/// @dev Every alias depends on this contract's initcode, so any change to it is a change of the protocol.
contract CallProxy {
    uint256 private immutable chainId = Calls(msg.sender).proxyChainId();
    address private immutable target = Calls(msg.sender).proxyTarget();

    fallback(bytes calldata data) external returns (bytes memory) {
        return Calls(address(CALLS)).forward(chainId, target, msg.sender, data);
    }
}

/// @notice The code at 0xb0d4. It runs whenever a call to that address does not reach another chain, as on a fork.
contract CallSwitch {
    fallback() external {
        revert("Calls: unreachable chain; a fork, as in forge script, reaches none, and a node only the others of its call group; for any other, send a bundle");
    }
}
