// Calls viem's test actions, checks their effects, and prints the error of each or null. Argument: the chain's URL.
import { equal, ok, rejects } from "node:assert/strict";
import { createTestClient, http, pad, publicActions, walletActions } from "viem";

const [url] = process.argv.slice(2);
const transport = http(url, { retryCount: 0, timeout: 60_000 });
const client = createTestClient({ mode: "anvil", transport, cacheTime: 0, pollingInterval: 50 })
  .extend(publicActions)
  .extend(walletActions);
const [account] = await client.getAddresses();
const [address, contract] = ["42", "43"].map((byte) => `0x${byte.repeat(20)}`);
const errors = {};

async function check(action, parameters, verify = () => {}) {
  try {
    const result = await client[action](parameters);
    await verify(result);
    errors[action] = null;
    return result;
  } catch (error) {
    errors[action] = error.details ?? error.message;
  }
}

const send = (from) => client.sendTransaction({ account: from, to: account, chain: null });
const confirm = async (hash) => equal((await client.waitForTransactionReceipt({ hash })).status, "success");
const mine = () => client.request({ method: "evm_mine" }).then(() => client.getBlock());
const nextBlockHas = (field, expected) => async () => equal((await mine())[field], expected);
const returns = (read, parameters, expected) => async () => equal(await read(parameters), expected);

const value = 10n ** 18n;
await check("setBalance", { address, value }, returns(client.getBalance, { address }, value));
await check("setNonce", { address, nonce: 7 }, returns(client.getTransactionCount, { address }, 7));
await check("setCode", { address: contract, bytecode: "0x00" }, returns(client.getCode, { address: contract }, "0x00"));
const slot = { address: contract, index: 1, slot: "0x1", value: pad("0x07") };
await check("setStorageAt", slot, returns(client.getStorageAt, slot, slot.value));

await check("impersonateAccount", { address }, () => send(address).then(confirm));
await check("stopImpersonatingAccount", { address }, () => rejects(send(address)));
await check("sendUnsignedTransaction", { from: address, to: account }, confirm);

const number = await client.getBlockNumber();
const id = await check("snapshot");
await check("mine", { blocks: 3 }, returns(client.getBlockNumber, {}, number + 3n));
await check("revert", { id }, returns(client.getBlockNumber, {}, number));

await check("setAutomine", false);
await check("getAutomine", undefined, (isAutomatic) => equal(isAutomatic, false));
const hash = await send(account);
await check("getTxpoolStatus", undefined, ({ pending }) => equal(pending, 1));
await check("getTxpoolContent", undefined, ({ pending }) => ok(JSON.stringify(pending).includes(hash)));
await check("inspectTxpool", undefined, ({ pending }) => equal(Object.keys(pending).length, 1));
await check("dropTransaction", { hash }, nextBlockHas("gasUsed", 0n));
await check("setIntervalMining", { interval: 1 }, () => send(account).then(confirm));
await client.setIntervalMining({ interval: 0 });
await client.setAutomine(true);

const timestamp = (await client.getBlock()).timestamp + 1000n;
await check("setNextBlockTimestamp", { timestamp }, nextBlockHas("timestamp", timestamp));
await check("increaseTime", { seconds: 1000 }, async () => ok((await mine()).timestamp >= timestamp + 1000n));
const later = (await client.getBlock()).timestamp + 1000n;
await check("setBlockTimestampInterval", { interval: 1000 }, nextBlockHas("timestamp", later));
await check("removeBlockTimestampInterval", undefined, async () => ok((await mine()).timestamp < later + 1000n));

await check("setCoinbase", { address }, nextBlockHas("miner", address));
await check("setBlockGasLimit", { gasLimit: 20_000_000n }, nextBlockHas("gasLimit", 20_000_000n));
await check("setNextBlockBaseFeePerGas", { baseFeePerGas: 12_345n }, nextBlockHas("baseFeePerGas", 12_345n));
await check("setLoggingEnabled", true);
await check("setMinGasPrice", { gasPrice: 1n });
await check("setRpcUrl", url);

const state = await check("dumpState");
await check("reset", undefined, returns(client.getBalance, { address }, 0n));
await check("loadState", { state }, returns(client.getStorageAt, slot, slot.value));

console.log(JSON.stringify(errors));
