// Deploys BridgedToken to both chains, sends a cross-chain call, and sends a bundle that aborts. Run `forge build` first.
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { concat, createPublicClient, encodeDeployData, encodeFunctionData, getCreate2Address, http, toHex } from "viem";
import { writeContract } from "viem/actions";
import { mnemonicToAccount, privateKeyToAccount } from "viem/accounts";
import { sendBundle } from "./bundle.mjs";

const CREATE2_DEPLOYER = "0x4e59b44847b379578588920cA78FbF26c0B4956C";
const DEVNET_MNEMONIC = "test test test test test test test test test test test junk";
const { SEQUENCER_RPC = "http://127.0.0.1:8600", PRIVATE_KEY } = process.env;

const account = PRIVATE_KEY ? privateKeyToAccount(PRIVATE_KEY) : mnemonicToAccount(DEVNET_MNEMONIC);
const [a, b] = ["evm-a", "evm-b"].map((name) => createPublicClient({ transport: http(`${SEQUENCER_RPC}/evm/${name}`) }));
const [chainA, chainB] = await Promise.all([a.getChainId(), b.getChainId()]).catch((error) => {
  console.error(`${SEQUENCER_RPC}: ${error.shortMessage} Start \`sequencer devnet\`, or set SEQUENCER_RPC.`);
  process.exit(1);
});
const { abi, bytecode } = JSON.parse(readFileSync(new URL("../out/BridgedToken.sol/BridgedToken.json", import.meta.url)));

async function send(legs, expected) {
  const report = await sendBundle(legs);
  if (report.status !== expected) throw new Error(`bundle ${report.bundleHash} is ${report.status}: ${report.reason}`);
  return report.bundleHash;
}

// The same salt and code give the same address on both chains. Each run has a new salt, and so a new token.
const salt = toHex(randomBytes(32));
const args = ["Silver", "SLV", account.address, 1000n, [chainA, chainB]];
const initcode = encodeDeployData({ abi, bytecode: bytecode.object, args });
const token = getCreate2Address({ from: CREATE2_DEPLOYER, salt, bytecode: initcode });
await send([a, b].map((client) => ({ client, account, to: CREATE2_DEPLOYER, data: concat([salt, initcode]) })), "committed");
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
