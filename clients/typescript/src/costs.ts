/**
 * Computes what a bundle needs from its payer and from the gas budgets (A17, A17b, A54c, W4).
 *
 * A dry run would show a plaintext to the node, so a client that encrypts applies these rules itself.
 */
import { hexToBigInt, size, toHex } from "viem";
import { impliedAccess, type Prices } from "./builder.js";
import { bundleCodec, isBytes, isReference, requiredSigners, type Bundle, type Leg } from "./bundle.js";
import * as c from "./codec.js";
import { hash } from "./crypto.js";
import { SYSTEM, type Genesis, type Rollup } from "./genesis.js";
import { isBuiltIn } from "./keys.js";

const NONCE_KEY_BYTES = 108;
const DELIVERY_BYTES = 121;
const GROWTH_PER_ACTION = 320;
const PLUGIN_GROWTH_PER_OPERATION = 2048;
const GAS_PER_WORK = 8000;
const GAS_PER_WORK_FEE = 250n;
const STEP_GAS_PER_WORK = 32_000;
const PAYMENT_GAS = 1_500_000;
const WITHDRAWAL_GAS = 160_000;
const MAX_LOADING_GAS = 160_000;
const ALL_KEYS = 256;
const FREE_KEYS = 8;
const SLOT_FACTOR = 3;

/** An amount of a resource whose price adds to a fee (A54b). */
type Usage = [namespace: string, resource: "gas" | "state" | "slots" | "keys" | "decryptions", amount: number];

/** Fee units at the lowest prices, and the resources whose prices add to them. */
export interface Cost {
  lowest: bigint;
  usage: Usage[];
}

const sum = <T>(values: T[], measure: (value: T) => number) => values.reduce((total, value) => total + measure(value), 0);
const divide = (a: number, b: number) => Math.floor(a / b);
const isSecured = (rollup: Rollup) => rollup.security !== "attested";
const legsOn = (bundle: Bundle, rollup: Rollup) => bundle.legs.filter((leg) => leg.rollup === rollup.id);
const listSends = (legs: Leg[]) => legs.flatMap((leg) => leg.operations).filter(({ name }) => name === "send");
const countSendsTo = (bundle: Bundle, { id }: Rollup) => sum(listSends(bundle.legs), (send) => Number(send.arguments[0] === BigInt(id)));
const encodedBytes = (bundle: Bundle) => c.serialize(bundleCodec, bundle, "bundle").length;
const countBytes = (bundle: Bundle) => encodedBytes(bundle) + 64 * requiredSigners(bundle).length;

function declaredGas({ operations: [first], entries }: Leg): number {
  return entries.length > 0 && (first?.name === "transact" || first?.name === "execute") ? Number(first.arguments[0]) : 0;
}

function countWork({ legs }: Bundle): number {
  const references = (leg: Leg) => leg.operations.flatMap((each) => each.arguments).filter(isReference).length;
  const weight = sum(legs, (leg) => 4 * (leg.operations.length + leg.conditions.length) + references(leg) + (leg.access?.length ?? 0));
  return 1 + divide(weight, 16) + divide(sum(legs, declaredGas), GAS_PER_WORK);
}

/** Returns the gas that a bundle takes from a rollup's budget (A36c, W4, Z8). */
function countGas(bundle: Bundle, rollup: Rollup): number {
  const legs = legsOn(bundle, rollup);
  const declared = sum(legs, declaredGas);
  if (!isSecured(rollup)) return declared;
  const isProven = rollup.security === "validity";
  const deliveries = countSendsTo(bundle, rollup) * (isProven ? PAYMENT_GAS : STEP_GAS_PER_WORK);
  if (legs.length === 0) return deliveries;
  const base = deliveries + STEP_GAS_PER_WORK * divide(countBytes(bundle), 1024);
  if (isProven) return base + PAYMENT_GAS;
  if (declared > 0) return base + declared + Math.min(MAX_LOADING_GAS, 5 * Math.max(0, declared - 21_000));
  const withdraws = legs.some((leg) => leg.operations.some(({ name }) => name === "withdraw"));
  return base + STEP_GAS_PER_WORK * countWork(bundle) + (withdraws ? WITHDRAWAL_GAS : 0);
}

/** Returns the gas that an encrypted bundle has to declare so that no gas budget refuses its plaintext (H8). */
export const hiddenGas = (genesis: Genesis, plaintext: Bundle) =>
  BigInt(sum(plaintext.legs, declaredGas) || sum(genesis.rollups, (rollup) => countGas(plaintext, rollup)));

function lowestFee({ parameters }: Genesis, bytes: number, work: number, prepaidBytes: number): bigint {
  const { feeBase, feePerByte, feePerWork, feePerStateByte } = parameters;
  return feeBase + feePerByte * BigInt(bytes) + feePerWork * BigInt(work - 1) + feePerStateByte * BigInt(prepaidBytes);
}

/** Returns a close upper bound on what an encrypted bundle pays, given the length of its item (H4). */
export function estimateEncryption(genesis: Genesis, sequence: bigint, itemBytes: number, gas: bigint): Cost {
  const prepaid = sequence === 0n ? NONCE_KEY_BYTES : 0;
  const usage: Usage[] = [[SYSTEM, "state", prepaid], [SYSTEM, "gas", Number(gas)], [SYSTEM, "decryptions", 1]];
  return { lowest: lowestFee(genesis, itemBytes, 1 + divide(itemBytes, 128), prepaid), usage };
}

/** Returns what a bundle pays at admission, including the fees for steps on secured rollups (A17, W15). */
export function estimateAdmission(genesis: Genesis, bundle: Bundle): Cost {
  const prepaid = bundle.sequence === 0n ? NONCE_KEY_BYTES : 0;
  const usage: Usage[] = [[SYSTEM, "state", prepaid]];
  let lowest = lowestFee(genesis, countBytes(bundle), countWork(bundle), prepaid + DELIVERY_BYTES * listSends(bundle.legs).length);
  for (const rollup of genesis.rollups) {
    const [gas, sends] = [countGas(bundle, rollup), countSendsTo(bundle, rollup)];
    usage.push([rollup.name, "gas", gas], [rollup.name, "state", DELIVERY_BYTES * sends], [rollup.name, "slots", sends]);
    if (isSecured(rollup)) lowest += (genesis.parameters.feePerWork * BigInt(gas)) / BigInt(STEP_GAS_PER_WORK);
  }
  return { lowest, usage };
}

/** Returns the founders' cycle of leaders, as indices (E7). */
function listLeaders({ validators, genesisHash, firstEpoch }: Genesis): number[] {
  const seed = hash("EPOCH_SEED", genesisHash, toHex(firstEpoch, { size: 8 }));
  const total = validators.reduce((power, each) => power + each.power, 0n);
  const order = validators
    .map(({ power }, index) => ({ index, power, priority: 0n, rank: hexToBigInt(hash("SCHEDULE", seed, toHex(index, { size: 8 }))) }))
    .sort((a, b) => (a.rank < b.rank ? -1 : 1));
  return Array.from({ length: 16 * order.length }, () => {
    for (const each of order) each.priority += each.power;
    const leader = order.reduce((best, each) => (each.priority > best.priority ? each : best));
    leader.priority -= total;
    return leader.index;
  });
}

/** Returns the ticks for which a deposit pays for keys. They follow from the longest run of faulty leaders (A8e). */
function countSilenceTicks(genesis: Genesis): number {
  const leaders = listLeaders(genesis);
  const faultPower = (genesis.validators.reduce((power, each) => power + each.power, 0n) - 1n) / 3n;
  let run = 1;
  for (const start of leaders.keys()) {
    const seen = new Set<number>();
    let power = 0n;
    for (const step of leaders.keys()) {
      const leader = leaders[(start + step) % leaders.length]!;
      if (!seen.has(leader)) power += genesis.validators[leader]!.power;
      if (power > faultPower) break;
      seen.add(leader);
      run = Math.max(run, step + 1);
    }
  }
  const grace = Math.min(run + 2 + Math.min(2 * run + 1, 7), 128);
  return divide(Math.max(genesis.parameters.timeoutTicks, 2 * grace) + grace, 3);
}

/** Returns the number of keys that a bundle holds on a rollup while it waits (A7c). */
function countKeys(bundle: Bundle, rollup: Rollup): number {
  const canTrace = rollup.kind === "embedded" && isBuiltIn(rollup);
  const sets = legsOn(bundle, rollup).map((leg) => leg.access ?? (canTrace ? impliedAccess(leg.signer, leg.conditions, leg.operations) : null));
  // With unknown keys on an embedded rollup, a bundle never waits (A26).
  if (isSecured(rollup) || sets.includes(null)) return rollup.kind === "external" ? ALL_KEYS : 0;
  return new Set(sets.flatMap((access) => access!.map(({ key }) => key))).size;
}

/** Returns the most bytes that a leg adds to the state of an embedded rollup (A28c). */
function countGrowth({ operations, conditions }: Leg, rollup: Rollup): number {
  const actions = operations.length + conditions.filter(({ kind }) => kind === "nonceIs").length;
  const values = sum(operations.flatMap((each) => each.arguments).filter(isBytes), size);
  return GROWTH_PER_ACTION * actions + values + (rollup.plugin ? PLUGIN_GROWTH_PER_OPERATION * operations.length : 0);
}

/** Returns the slots that a waiting bundle takes on a rollup (A3c, A54b). */
function countSlots({ parameters }: Genesis, bundle: Bundle, rollup: Rollup): number {
  const capacity = parameters.maxPendingItemsPerRollup;
  const work = countWork(bundle);
  const countElements = (leg: Leg) =>
    leg.conditions.length + (leg.access?.length ?? 0) + leg.entries.length + sum(leg.operations, (each) => 1 + each.arguments.length);
  const excessBytes = encodedBytes(bundle) + 32 * sum(bundle.legs, countElements) - 4096;
  const isEmbeddedEvm = rollup.kind === "embedded" && rollup.evmChainId > 0n;
  const forGas = isEmbeddedEvm ? divide(work * GAS_PER_WORK * capacity, Number(parameters.evmGasBurst)) : 0;
  const forSends = divide(listSends(legsOn(bundle, rollup)).length * capacity, 1024);
  return Math.max(1, divide(work, 16), divide(excessBytes, 2048), forSends, forGas);
}

/** Returns the deposit of a bundle that waits, which also covers the state that it adds, and the surcharge for its slots (A17b). */
export function estimateWaiting(genesis: Genesis, bundle: Bundle): Cost {
  const rollups = genesis.rollups.filter((rollup) => legsOn(bundle, rollup).length > 0);
  const embedded = rollups.filter(({ kind }) => kind === "embedded");
  const externalCount = rollups.length - embedded.length;
  const hasDeps = bundle.deps.length > 0;
  // On its only external rollup, a bundle without deps waits for nobody else (A25e).
  const holders = hasDeps || externalCount > 1 ? rollups : embedded;
  const keysOn = (rollup: Rollup) => countKeys(bundle, rollup);
  const isLiable = hasDeps || (externalCount > 0 && !bundle.noVerdict);
  const keys = sum(holders, keysOn) - (isLiable ? 0 : Math.min(FREE_KEYS, sum(embedded, keysOn)));
  const keyTicks = keys && keys * countSilenceTicks(genesis);
  const growthOn = (rollup: Rollup) => sum(legsOn(bundle, rollup), (leg) => countGrowth(leg, rollup));
  const { feeBase, feePerStateByte } = genesis.parameters;
  const usage = [
    ...embedded.map((rollup): Usage => [rollup.name, "state", growthOn(rollup)]),
    ...rollups.map((rollup): Usage => [rollup.name, "slots", SLOT_FACTOR * countSlots(genesis, bundle, rollup)]),
    ...holders.map((rollup): Usage => [rollup.name, "keys", keyTicks]),
  ];
  return { lowest: feeBase * BigInt(keyTicks) + feePerStateByte * BigInt(sum(embedded, growthOn)), usage };
}

/** Returns a cost at a node's prices. Throws a MalformedError if one of them exceeds `maxPrice` (A54c). */
export function totalCost({ parameters }: Genesis, { lowest, usage }: Cost, prices: Prices, maxPrice = Infinity): bigint {
  let total = lowest;
  for (const [namespace, resource, amount] of usage) {
    const price = prices[namespace]?.[resource] ?? 1;
    c.check(amount === 0 || price <= maxPrice, "bundle.maxPrice", `at least ${price}, the price of ${resource} on ${namespace}`);
    const units = BigInt(amount) * BigInt(price - 1);
    if (resource === "gas") total += (parameters.feePerWork * units) / GAS_PER_WORK_FEE;
    else total += (resource === "state" ? parameters.feePerStateByte : parameters.feeBase) * units;
  }
  return total;
}
