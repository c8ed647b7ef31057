// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @notice Returns the EIP-712 digest of a struct for the contract `verifier` on the running chain.
function hashTypedData(string memory name, address verifier, bytes32 structHash) view returns (bytes32) {
    bytes32 domainType = keccak256("EIP712Domain(string name,uint256 chainId,address verifyingContract)");
    bytes32 domain = keccak256(abi.encode(domainType, keccak256(bytes(name)), block.chainid, verifier));
    return keccak256(abi.encodePacked("\x19\x01", domain, structHash));
}

/// @notice Checks a signature of 65 bytes. Signatures are malleable, so callers must identify a message by its digest.
function isSignedBy(address signer, bytes32 digest, bytes calldata signature) pure returns (bool) {
    if (signer == address(0) || signature.length != 65) return false;
    return ecrecover(digest, uint8(signature[64]), bytes32(signature[:32]), bytes32(signature[32:64])) == signer;
}
