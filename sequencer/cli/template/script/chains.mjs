// Connects to the devnet's two chains, and deploys the contracts that `forge build` has compiled.
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { concat, createPublicClient, encodeDeployData, getCreate2Address, http, toHex } from "viem";
import { mnemonicToAccount, privateKeyToAccount } from "viem/accounts";
import { sendBundle } from "./bundle.mjs";

const CREATE2_DEPLOYER = "0x4e59b44847b379578588920cA78FbF26c0B4956C";
const DEVNET_MNEMONIC = "test test test test test test test test test test test junk";
const { PRIVATE_KEY } = process.env;

export const SEQUENCER_RPC = process.env.SEQUENCER_RPC ?? "http://127.0.0.1:8600";
export const account = PRIVATE_KEY ? privateKeyToAccount(PRIVATE_KEY) : mnemonicToAccount(DEVNET_MNEMONIC);
export const [a, b] = ["evm-a", "evm-b"].map((name) => createPublicClient({ transport: http(`${SEQUENCER_RPC}/evm/${name}`) }));
export const [chainA, chainB] = await Promise.all([a.getChainId(), b.getChainId()]).catch((error) => {
  console.error(`${SEQUENCER_RPC}: ${error.shortMessage} Start \`sequencer devnet --evm --validators 1\`, or set SEQUENCER_RPC.`);
  process.exit(1);
});

/** Sends a bundle and returns its hash, or throws if its status is not the expected one. */
export async function send(legs, expected) {
  const report = await sendBundle(legs);
  if (report.status !== expected) throw new Error(`bundle ${report.bundleHash} is ${report.status}: ${report.reason}`);
  return report.bundleHash;
}

/** Deploys src/NAME.sol to one new address on both chains, and returns {address, abi}. */
export async function deployOnAllChains(name, args = []) {
  const { abi, bytecode } = JSON.parse(readFileSync(new URL(`../out/${name}.sol/${name}.json`, import.meta.url)));
  const salt = toHex(randomBytes(32));
  const initcode = encodeDeployData({ abi, bytecode: bytecode.object, args });
  await send([a, b].map((client) => ({ client, account, to: CREATE2_DEPLOYER, data: concat([salt, initcode]) })), "committed");
  return { address: getCreate2Address({ from: CREATE2_DEPLOYER, salt, bytecode: initcode }), abi };
}
