// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {Address} from "@openzeppelin/contracts/utils/Address.sol";
import {ECDSA} from "@openzeppelin/contracts/utils/cryptography/ECDSA.sol";

/// @notice Serves the tests of wallet bundles both as the target of their calls and as a contract wallet.
contract WalletTargets {
    address private immutable SIGNER;

    mapping(address caller => uint256) public totals;

    constructor(address signer) {
        SIGNER = signer;
    }

    function add(uint256 amount) external payable {
        require(amount != 0, "nothing to add");
        totals[msg.sender] += amount;
    }

    /// @notice Succeeds without an effect if its inner call runs out of gas.
    function addIfGasSuffices(uint256 amount) external {
        try this.addSlowly(msg.sender, amount) {} catch {}
    }

    function addSlowly(address caller, uint256 amount) external {
        uint256 gasBefore = gasleft();
        while (gasBefore - gasleft() < 600_000) {}
        totals[caller] += amount;
    }

    function callBack(address target, bytes calldata data) external {
        Address.functionCall(target, data);
    }

    function refund(address payable payee) external payable {
        payee.transfer(msg.value);
    }

    /// @notice Accepts the signer's signature of the digest, or of the digest together with this chain's id.
    function isValidSignature(bytes32 digest, bytes calldata signature) external view returns (bytes4) {
        bytes32 withChain = keccak256(abi.encode(digest, block.chainid));
        bool isValid = ECDSA.recover(digest, signature) == SIGNER || ECDSA.recover(withChain, signature) == SIGNER;
        return isValid ? this.isValidSignature.selector : bytes4(0);
    }
}
