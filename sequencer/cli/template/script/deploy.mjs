// Deploys BridgedToken to both chains, sends a cross-chain call, and sends a bundle that aborts. Run `forge build` first.
import { createClient, encodeFunctionData, http } from "viem";
import { writeContract } from "viem/actions";
import { a, account, b, chainA, chainB, deployOnAllChains, send, SEQUENCER_RPC } from "./chains.mjs";

const { rollups } = await createClient({ transport: http(SEQUENCER_RPC) }).request({ method: "seq_status" });
const external = rollups.find((rollup) => rollup.kind !== "embedded" && [chainA, chainB].includes(Number(rollup.evm_chain_id)));
if (external) {
  console.error(`${external.name} runs on executors, but cross-chain calls need embedded rollups. Start \`sequencer devnet --evm\`.`);
  process.exit(1);
}

const args = ["Silver", "SLV", account.address, 1000n, [chainA, chainB]];
const { address: token, abi } = await deployOnAllChains("BridgedToken", args);
console.log(`Deployed ${token} on chains ${chainA} and ${chainB}.`);

// A cross-chain call is an ordinary transaction. Its receipt exists only once both chains have changed.
const transfer = { address: token, abi, functionName: "transferCrossChain", args: [chainB, account.address, 70n] };
const hash = await writeContract(a, { ...transfer, account });
const { status } = await a.waitForTransactionReceipt({ hash, pollingInterval: 100 });
if (status !== "success") throw new Error(`transaction ${hash} reverted`);
console.log(`Transaction ${hash} moved 70 tokens to chain ${chainB}.`);

// With gas limits, sendBundle skips the simulation that would refuse this bundle.
const overdraft = [
  { client: a, data: encodeFunctionData(transfer) },
  { client: b, data: encodeFunctionData({ abi, functionName: "transfer", args: [token, 5000n] }) },
].map((leg) => ({ ...leg, account, to: token, gas: 200_000n }));
const aborted = await send(overdraft, "aborted");
const readBalance = (client) => client.readContract({ address: token, abi, functionName: "balanceOf", args: [account.address] });
console.log(`A bundle with the same call aborted in its last leg, so the balances are still ${await readBalance(a)} and ${await readBalance(b)}.`);
console.log(`To see why, run:\n\n  sequencer bundle trace ${aborted} --rpc ${SEQUENCER_RPC}`);
