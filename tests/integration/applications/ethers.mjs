// Uses a chain through ethers with its default settings. Arguments: an HTTP or WebSocket URL, a key and a forge artifact.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { ContractFactory, JsonRpcProvider, NonceManager, Wallet, WebSocketProvider } from "ethers";

const [url, key, artifactPath] = process.argv.slice(2);
const { abi, bytecode } = JSON.parse(readFileSync(artifactPath, "utf8"));
const provider = url.startsWith("ws") ? new WebSocketProvider(url) : new JsonRpcProvider(url);
const wallet = new Wallet(key, provider);
// ethers caches a nonce for 250 ms, and a transaction can become final sooner than that.
const signer = new NonceManager(wallet);

const counter = await new ContractFactory(abi, bytecode, signer).deploy(5);
await counter.waitForDeployment();
assert.equal(await counter.total(), 5n);

let onEvent;
const event = new Promise((resolve) => (onEvent = resolve));
await counter.on("Added", (sender, amount, total) => onEvent([sender, amount, total]));
const receipt = await (await counter.add(2)).wait();
assert.equal(receipt.status, 1);
assert.deepEqual(await event, [wallet.address, 2n, 7n]);
const logs = await counter.queryFilter(counter.filters.Added(wallet.address), receipt.blockNumber);
assert.deepEqual(logs.map((log) => log.transactionHash), [receipt.hash]);
const block = await provider.getBlock(receipt.blockHash, true);
assert.equal(block.getPrefetchedTransaction(receipt.hash).from, wallet.address);

await assert.rejects(counter.add.estimateGas(0), { code: "CALL_EXCEPTION", reason: "amount is zero" });
await assert.rejects(counter.add.staticCall(101), (error) => error.revert.name === "TooLarge");
const reverted = await counter.add(0, { gasLimit: 100_000 });
await assert.rejects(reverted.wait(), (error) => error.receipt.status === 0);
await assert.rejects(wallet.sendTransaction({ to: wallet.address, nonce: 0, gasLimit: 21_000 }), {
  code: "NONCE_EXPIRED",
});
const unfunded = Wallet.createRandom(provider);
await assert.rejects(unfunded.sendTransaction({ to: wallet.address, value: 1, gasLimit: 21_000 }), {
  code: "INSUFFICIENT_FUNDS",
});

const { chainId } = await provider.getNetwork();
console.log(JSON.stringify({ chainId: Number(chainId), total: Number(await counter.total()) }));
process.exit(0);
