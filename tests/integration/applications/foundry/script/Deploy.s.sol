// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {Counter} from "../src/Counter.sol";

interface Vm {
    function startBroadcast() external;
    function stopBroadcast() external;
}

contract Deploy {
    Vm constant vm = Vm(address(uint160(uint256(keccak256("hevm cheat code")))));

    function run() external returns (Counter created, Counter salted) {
        vm.startBroadcast();
        created = new Counter(10);
        salted = new Counter{salt: bytes32(uint256(7))}(20);
        created.add(1);
        salted.add(2);
        vm.stopBroadcast();
    }
}
