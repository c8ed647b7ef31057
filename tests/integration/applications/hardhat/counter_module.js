import { readFileSync } from "node:fs";
import { buildModule } from "@nomicfoundation/hardhat-ignition/modules";

// Hardhat would download a compiler, so forge has compiled the contract.
const { abi, bytecode } = JSON.parse(readFileSync(process.env.COUNTER_ARTIFACT, "utf8"));
const artifact = { contractName: "Counter", sourceName: "Counter.sol", abi, bytecode: bytecode.object, linkReferences: {} };

export default buildModule("CounterModule", (m) => {
  const counter = m.contract("Counter", artifact, [5]);
  m.call(counter, "add", [2], { id: "second", after: [m.call(counter, "add", [1], { id: "first" })] });
  return { counter };
});
