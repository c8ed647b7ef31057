// Swaps on a Uniswap v2 pool with viem's own gas estimates and fees, and prints the status of each swap.
// Arguments: the chain's URL, the router, two tokens, their holder's key, and optionally that of a stranger who also trades.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { createWalletClient, erc20Abi, http, parseEther, publicActions } from "viem";
import { privateKeyToAccount } from "viem/accounts";

const { abi } = createRequire(import.meta.url)("@uniswap/v2-periphery/build/UniswapV2Router02.json");
const [url, router, sold, bought, ...keys] = process.argv.slice(2);
const [user, stranger] = keys.map((key) =>
  createWalletClient({ account: privateKeyToAccount(key), transport: http(url), pollingInterval: 200 }).extend(publicActions),
);
const SWAPS = 3;
const statuses = [];

const confirm = async (hash) => (await user.waitForTransactionReceipt({ hash: await hash })).status;

function swap(client, options) {
  const args = [parseEther("1"), 1n, [sold, bought], client.account.address, 2n ** 64n];
  return client.writeContract({ address: router, abi, functionName: "swapExactTokensForTokens", args, ...options });
}

// The pair writes its price accumulators only in its first swap of each second, which therefore needs more gas.
async function swapAsUser() {
  while (statuses.length < SWAPS) statuses.push(await confirm(swap(user)));
}

async function swapAsStranger() {
  const hashes = [];
  while (statuses.length < SWAPS) {
    hashes.push(await swap(stranger, { gas: 200_000n }));
    await sleep(400);
  }
  for (const hash of hashes) assert.equal(await confirm(hash), "success");
}

if (stranger) {
  const token = { address: sold, abi: erc20Abi };
  const budget = parseEther("1000");
  await confirm(user.writeContract({ ...token, functionName: "transfer", args: [stranger.account.address, budget] }));
  await confirm(stranger.writeContract({ ...token, functionName: "approve", args: [router, budget] }));
  await Promise.all([swapAsStranger(), swapAsUser()]);
} else {
  await swapAsUser();
}
console.log(JSON.stringify(statuses));
