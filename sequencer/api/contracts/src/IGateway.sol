// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @notice The sending side of ERC-7786. Senders and recipients are ERC-7930 addresses, which name a chain and an account.
interface IGateway {
    event MessageSent(
        bytes32 indexed sendId, bytes sender, bytes recipient, bytes payload, uint256 value, bytes[] attributes
    );

    error UnsupportedAttribute(bytes4 selector);

    /// @notice Returns false, because a synchronous delivery needs no options.
    function supportsAttribute(bytes4 selector) external view returns (bool);

    /// @notice Calls the recipient's `receiveMessage` before it returns, and reverts if that call fails.
    /// @return sendId Zero, which tells the sender that no further step is needed.
    function sendMessage(bytes calldata recipient, bytes calldata payload, bytes[] calldata attributes)
        external
        payable
        returns (bytes32 sendId);
}

/// @notice The receiving side of ERC-7786.
interface IGatewayRecipient {
    /// @notice Must check that the caller is `GATEWAY` and that it trusts `sender`, and return its own selector.
    /// @param receiveId Differs for every delivered message.
    function receiveMessage(bytes32 receiveId, bytes calldata sender, bytes calldata payload)
        external
        payable
        returns (bytes4);
}

// The genesis of every embedded EVM rollup has the gateway at this address.
IGateway constant GATEWAY = IGateway(address(0xb0d5));

/// @notice Returns the ERC-7930 address of an account on an EVM chain.
/// @dev Its fields are the version 1 and the chain type 0 in two bytes each, and then the big-endian chain id without
/// leading zeros and the account, each after one byte of length.
function encodeAddress(uint256 chainId, address account) pure returns (bytes memory) {
    bytes memory id;
    for (; chainId != 0; chainId >>= 8) {
        id = abi.encodePacked(uint8(chainId), id);
    }
    return abi.encodePacked(hex"00010000", uint8(id.length), id, uint8(20), account);
}

/// @notice The inverse of `encodeAddress`. Reverts unless `encoded` names both an EVM chain and an account.
function decodeAddress(bytes calldata encoded) pure returns (uint256 chainId, address account) {
    uint256 size = encoded.length > 4 ? uint8(encoded[4]) : 0;
    require(
        size != 0 && size <= 32 && encoded.length == 26 + size && bytes4(encoded) == 0x00010000
            && encoded[5 + size] == 0x14,
        "Gateway: not an ERC-7930 EVM address"
    );
    return (uint256(bytes32(encoded[5:5 + size])) >> (256 - 8 * size), address(bytes20(encoded[6 + size:])));
}
