/** Counts the arbitrages that commit while somebody else swaps on the first pool. Takes two rollups and a count. */
import { setTimeout } from "node:timers/promises";
import { maxUint256, parseEther, parseGwei, type Hex } from "viem";
import { call, client, commit, connect, getAccount, openMarkets } from "./markets.js";

const SWAPS_PER_SECOND = 1.5;
const STAKE = parseEther("100");
const MINIMUM_PROCEEDS = parseEther("150");

const [cheap = "left", dear = "right", count = "20"] = process.argv.slice(2);
const { arbitrage, router, cash, gold, cheapId, dearId } = await openMarkets(cheap, dear);
const rival = getAccount(1);
const approval = { ...call(cheap, cash, "approve", router.address, maxUint256), account: rival };
await commit(call(cheap, cash, "transfer", rival.address, parseEther("100000")), approval);
let isDone = false;

/** Sends swaps at a fixed rate without waiting for their blocks, and returns how many succeeded per second. */
async function swapUntilDone(): Promise<number> {
  const chain = connect(cheap);
  const amountIn = parseEther("1");
  const minimumOut = 0n;
  const path = [cash.address, gold.address];
  const deadline = maxUint256;
  const { to, data } = call(cheap, router, "swapExactTokensForTokens", amountIn, minimumOut, path, rival.address, deadline);
  const swap = { chainId: cheapId!, to, data, gas: 250_000n, maxFeePerGas: parseGwei("1000") };
  const firstNonce = await chain.getTransactionCount(rival);
  const hashes: Hex[] = [];
  const started = performance.now();
  while (!isDone) {
    const maxPriorityFeePerGas = await chain.estimateMaxPriorityFeePerGas();
    const raw = await rival.signTransaction({ ...swap, maxPriorityFeePerGas, nonce: firstNonce + hashes.length });
    hashes.push(await chain.sendRawTransaction({ serializedTransaction: raw }));
    const nextSwapTime = started + (1000 * hashes.length) / SWAPS_PER_SECOND;
    await setTimeout(Math.max(0, nextSwapTime - performance.now()));
  }
  const seconds = (performance.now() - started) / 1000;
  const receipts = await Promise.all(hashes.map((hash) => chain.waitForTransactionReceipt({ hash, pollingInterval: 200 })));
  return receipts.filter(({ status }) => status === "success").length / seconds;
}

const swapping = swapUntilDone();
const aborts: string[] = [];
for (let attempt = 0; attempt < Number(count); attempt++) {
  const { status, reason } = await client.sendBundle([
    call(cheap, arbitrage, "buy", gold.address, STAKE, dearId),
    call(dear, arbitrage, "sell", gold.address, MINIMUM_PROCEEDS, cheapId),
  ]);
  if (status !== "committed") aborts.push(reason);
}
isDone = true;
const swapsPerSecond = await swapping;
console.log(JSON.stringify({ committed: Number(count) - aborts.length, aborts, swapsPerSecond }));
