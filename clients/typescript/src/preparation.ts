/** Checks the arguments of `sendBundle`, and fills in what its transactions lack. */
import { toHex, type Hex } from "viem";
import type { LegRequest } from "./builder.js";
import { bigUint, check, checkFields } from "./codec.js";
import type { Account } from "./crypto.js";
import { MAX_U64 } from "./encoding.js";
import { SimulationError } from "./errors.js";
import { checkLeg, getEvmRollup, type EvmCondition, type EvmLeg } from "./evm.js";
import type { Genesis } from "./genesis.js";
import { checkSeconds } from "./times.js";
import { isTransaction, readMessages, type WrappedLeg } from "./wrapper.js";

const VALID_SECONDS = 120n;
/** The default maximum fee as a multiple of the gas price. Congestion doubles the base fee in about 11 s (A42). */
const FEE_HEADROOM = 2n;

export type TransactionRequest = Omit<EvmLeg, "nonce" | "gas"> & Partial<Pick<EvmLeg, "nonce" | "gas">>;

export interface SendOptions {
  /** The last block timestamp, in seconds, at which the bundle may execute. The default is two minutes from now. */
  validUntil?: bigint;
  /** Only a bundle on embedded EVM rollups can have conditions. Its simulation ignores them. */
  conditions?: EvmCondition[];
  /** The sequencer account that pays for the wrapper, which a bundle on embedded EVM rollups lacks. A devnet has a default. */
  payer?: Account;
  /** The signers of the legs on other rollups, apart from the payer. */
  signers?: Account[];
  /** Abort with CONTENDED instead of waiting behind another bundle. */
  noWait?: boolean;
  /** How often to sign a wrapper at most. The default is three, or one if the node is a validator, which kept it private. */
  attempts?: number;
  timeoutMs?: number;
}

/** How a bundle reaches the log: as it is, or in a payer's wrapper. */
type Route = "embedded" | "wrapper";

export interface Connection {
  url: string;
  genesis: Genesis;
  request<T>(method: string, params?: object): Promise<T>;
  requestChain<T = Hex>(rollup: string, method: string, ...params: unknown[]): Promise<T>;
}

/** The result of `seq_simulateRawBundle`. */
export interface Simulation {
  status: string;
  reason: string;
  legs: { gasEstimate: Hex; error?: string; revertData?: Hex; logs: Parameters<typeof readMessages>[0] }[];
}

/** Returns the route of a bundle. Throws a MalformedError if a field is unknown or cannot be honoured on that route. */
export function chooseRoute(genesis: Genesis, legs: (TransactionRequest | LegRequest)[], options: SendOptions): Route {
  checkFields(options, "options", ["validUntil", "conditions", "payer", "signers", "noWait", "attempts", "timeoutMs"]);
  const { validUntil, conditions = [], payer, signers = [], attempts = 1 } = options;
  check(Number.isInteger(attempts) && attempts >= 1, "options.attempts", "a whole number of at least 1");
  if (validUntil !== undefined) {
    bigUint(1n, MAX_U64).write(validUntil, "options.validUntil");
    checkSeconds(validUntil, "options.validUntil");
  }
  check(Array.isArray(conditions), "options.conditions", "a list");
  check(Array.isArray(legs), "bundle.legs", "a list");
  const rollups = legs.flatMap((leg, i) => {
    if (!isTransaction<TransactionRequest>(leg)) return [];
    checkLeg(leg, `bundle.legs[${i}]`);
    return [getEvmRollup(genesis, leg.rollup, `bundle.legs[${i}].rollup`, true)];
  });
  check(rollups.length > 0, "bundle.legs", "a list in which a leg has an `account`; use prepareBundle for others");
  const isMixed = rollups.length < legs.length;
  check(isMixed || signers.length === 0, "options.signers", "omitted, because every leg has its own account");
  if (!isMixed && rollups.every(({ kind }) => kind === "embedded")) {
    check(!payer, "options.payer", "omitted, because a bundle on embedded EVM rollups pays only for its gas");
    return "embedded";
  }
  const remedy = "omitted unless all legs are on embedded EVM rollups; check them in a contract";
  check(conditions.length === 0, "options.conditions", remedy);
  if (isMixed || payer) check(payer?.sign, "options.payer", "the account that pays for the wrapper, as seedToAccount returns it");
  return "wrapper";
}

/** Fills in nonces, gas limits and fees, and the messages that a payer's wrapper declares. May throw a SimulationError. */
export async function completeLegs(node: Connection, requests: TransactionRequest[], route: Route) {
  const [nonces, fees] = await Promise.all([
    chooseNonces(node, requests),
    Promise.all(requests.map((leg) => chooseFees(node, leg, route))),
  ]);
  // eth_estimateGas would run each leg alone, without the effects and messages of the earlier legs.
  const needsGas = requests.some(({ gas }) => gas === undefined);
  const simulation = needsGas || route === "wrapper" ? await simulate(node, requests) : null;
  if (needsGas && simulation!.status !== "committed") throw new SimulationError(simulation!.reason, simulation!.legs);
  return requests.map((leg, i): WrappedLeg => {
    const gas = leg.gas ?? BigInt(simulation!.legs[i]!.gasEstimate);
    const messages = route === "wrapper" ? readMessages(simulation!.legs[i]!.logs) : undefined;
    return { ...leg, ...fees[i], nonce: nonces[i]!, gas, messages };
  });
}

function simulate(node: Connection, requests: TransactionRequest[]): Promise<Simulation> {
  const txs = requests.map(({ rollup, account, to, data, value = 0n, gas }) => {
    const chainId = toHex(getEvmRollup(node.genesis, rollup, "bundle.legs", true).evmChainId);
    return { chainId, from: account.address, to, data, value: toHex(value), gas: gas === undefined ? gas : toHex(gas) };
  });
  return node.request("seq_simulateRawBundle", [{ txs }]);
}

async function chooseNonces(node: Connection, requests: TransactionRequest[]): Promise<number[]> {
  const nonces = [];
  const following = new Map<string, number>();
  for (const { rollup, account, nonce: given } of requests) {
    const sender = `${rollup}/${account.address.toLowerCase()}`;
    const count = () => node.requestChain(rollup, "eth_getTransactionCount", account.address, "pending");
    const nonce = given ?? following.get(sender) ?? Number(await count());
    following.set(sender, nonce + 1);
    nonces.push(nonce);
  }
  return nonces;
}

async function chooseFees(node: Connection, leg: TransactionRequest, route: Route) {
  if (leg.maxFeePerGas !== undefined) return {};
  // A payer pays for a raised price, so its transactions need no tip.
  const suggestTip = () => (route === "wrapper" ? 0n : node.requestChain(leg.rollup, "eth_maxPriorityFeePerGas"));
  const tip = BigInt(leg.maxPriorityFeePerGas ?? (await suggestTip()));
  const price = BigInt(await node.requestChain(leg.rollup, "eth_gasPrice"));
  return { maxFeePerGas: FEE_HEADROOM * price + tip, maxPriorityFeePerGas: tip };
}

/** Returns the default deadline of a bundle. */
export async function chooseDeadline(node: Connection, requests: TransactionRequest[]): Promise<bigint> {
  return (await getTimestamp(node, requests)) + VALID_SECONDS;
}

/** Returns the latest of the local clock, block time and an embedded chain's clock, in seconds. */
export async function getTimestamp(node: Connection, requests: readonly { rollup: string }[]): Promise<bigint> {
  const timesMs = [Date.now(), (await node.request<{ time_ms: number }>("seq_getBlock")).time_ms];
  const leg = requests.find(({ rollup }) => getEvmRollup(node.genesis, rollup, "bundle.legs", true).kind === "embedded");
  if (leg) {
    // A test control can have moved this clock.
    const block = await node.requestChain<{ timestamp: Hex }>(leg.rollup, "eth_getBlockByNumber", "latest", false);
    timesMs.push(1000 * Number(block.timestamp));
  }
  return BigInt(Math.max(...timesMs)) / 1000n;
}
