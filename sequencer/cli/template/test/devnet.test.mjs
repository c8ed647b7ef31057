// Runs on the devnet itself. Unlike forge, a node undoes a cross-chain call whose caller reverts afterwards.
import assert from "node:assert/strict";
import { test } from "node:test";
import { writeContract } from "viem/actions";
import { a, account, b, chainB, deployOnAllChains } from "../script/chains.mjs";

test("a revert after a cross-chain call undoes the other chain", async () => {
  const counter = await deployOnAllChains("Counter");
  const addFive = (minimum) => ({ ...counter, account, functionName: "addOn", args: [chainB, 5n, minimum] });
  const readTotal = () => b.readContract({ ...counter, functionName: "total" });

  await assert.rejects(a.simulateContract(addFive(6n)), /BelowMinimum/);
  assert.equal(await send(addFive(6n)), "reverted");
  assert.equal(await readTotal(), 0n);

  assert.equal(await send(addFive(5n)), "success");
  assert.equal(await readTotal(), 5n);
});

/** Returns the status of a transaction. The gas limit skips the estimate, which would refuse one that reverts. */
async function send(call) {
  const hash = await writeContract(a, { ...call, gas: 200_000n });
  return (await a.waitForTransactionReceipt({ hash, pollingInterval: 100 })).status;
}
