// Loads a devnet with viem's defaults but without retries, which would hide a refusal.
import assert from "node:assert/strict";
import { createWalletClient, http, parseAbi, publicActions } from "viem";
import { privateKeyToAccount } from "viem/accounts";

const [url, key] = process.argv.slice(2);
const account = privateKeyToAccount(key);
const connect = (options) =>
  createWalletClient({ account, pollingInterval: 200, transport: http(url, { retryCount: 0, timeout: 80_000, ...options }) }).extend(publicActions);
const client = connect();
const repeat = (count, run) => Promise.all(Array.from({ length: count }, (_, index) => run(index)));

// The init code returns the 24,000 bytes that follow it. The highest nonce goes first, so that all others are missing.
const data = "0x615dc080600a3d393df3" + "5b".repeat(24_000);
const fees = await client.estimateFeesPerGas();
const signed = await repeat(60, (index) => account.signTransaction({ chainId: 901, nonce: 59 - index, data, gas: 30_000_000n, ...fees }));
const hashes = await repeat(60, (index) => client.sendRawTransaction({ serializedTransaction: signed[index] }));
const last = await client.waitForTransactionReceipt({ hash: hashes[0], checkReplacement: false });
assert.equal(last.status, "success");

await repeat(300, (index) => client.call({ to: last.contractAddress, value: BigInt(index) }));
const batching = connect({ batch: true });
await repeat(1_000, (index) => batching.getStorageAt({ address: last.contractAddress, slot: `0x${index.toString(16)}` }));

const multicallAddress = "0xcA11bde05977b3631167028862bE2a173976CA11";
const abi = parseAbi(["function getChainId() view returns (uint256)", "function missing() view"]);
const contracts = abi.map(({ name }) => ({ address: multicallAddress, abi, functionName: name }));
const [chainId, missing] = await client.multicall({ contracts, multicallAddress });
assert.deepEqual([chainId.result, missing.status], [901n, "failure"]);

assert.equal((await client.getBlock()).baseFeePerGas, 10n ** 9n);
console.log(JSON.stringify({ hash: hashes[0], from: last.from, gas: Number(last.gasUsed), created: last.contractAddress }));
