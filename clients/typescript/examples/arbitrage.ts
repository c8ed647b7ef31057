/** Buys gold from Uniswap v2 on one rollup and sells it on another, or does neither. Takes the names of the rollups. */
import { decodeErrorResult, decodeFunctionData, parseEther, type Hex } from "viem";
import { SimulationError } from "sequencer-client";
import { call, client, connect, openMarkets } from "./markets.js";

const STAKE = parseEther("100");
/** Gold costs twice as much on the second rollup, so the stake returns almost 200. */
const POSSIBLE_MINIMUM = parseEther("150");
const IMPOSSIBLE_MINIMUM = parseEther("300");

const [cheap = "left", dear = "right"] = process.argv.slice(2);
const { arbitrage, router, gold, cheapId, dearId } = await openMarkets(cheap, dear);
const abi = [...arbitrage.abi, ...router.abi, ...gold.abi];

/** Buys gold for `stake` in cash, and sells it for at least `minimum`. Throws `SimulationError` if a leg would revert. */
const trade = (stake: bigint, minimum: bigint) =>
  client.sendBundle([
    call(cheap, arbitrage, "buy", gold.address, stake, dearId),
    call(dear, arbitrage, "sell", gold.address, minimum, cheapId),
  ]);

const { id, status, legs } = await trade(STAKE, POSSIBLE_MINIMUM);
console.log(status, id);

type Frame = { input: Hex; calls?: Frame[] };
const nameOf = ({ input }: Frame) => decodeFunctionData({ abi, data: input }).functionName;
for (const { rollup, hash } of legs) {
  const frame = await connect(rollup).request<{ Parameters: [Hex, object]; ReturnType: Frame }>({
    method: "debug_traceTransaction",
    params: [hash, { tracer: "callTracer" }],
  });
  console.log(`${rollup}: ${nameOf(frame)} calls ${frame.calls?.map(nameOf).join(", ")}`);
}

// The second leg requires more than its pool pays, so the first buys nothing either.
try {
  await trade(STAKE, IMPOSSIBLE_MINIMUM);
} catch (error) {
  if (!(error instanceof SimulationError && error.revertData)) throw error;
  const { errorName, args } = decodeErrorResult({ abi, data: error.revertData });
  console.log(`refused with ${errorName}(${args?.join(", ")})`);
}
