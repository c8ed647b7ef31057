/** Builds wrappers, the bundles that carry Ethereum transactions beside a payer and other legs (specs/extensions/ethereum/wrappers.md). */
import { bytesToHex, decodeAbiParameters, keccak256, parseAbiParameters, parseTransaction, size } from "viem";
import { toEventSelector, zeroHash, type Hex } from "viem";
import { buildBundle, operation, type BundleRequest, type LegRequest } from "./builder.js";
import { bundleId, legDigest, storedBundle, type Bundle } from "./bundle.js";
import * as c from "./codec.js";
import { hash } from "./crypto.js";
import { payerMarker } from "./encryption.js";
import { ensure } from "./errors.js";
import { bundleHash, checkLeg, evmBinding, getEvmRollup, signLegs, type EvmLeg } from "./evm.js";
import type { Genesis } from "./genesis.js";
import { checkSeconds } from "./times.js";
import { parseBytes } from "./transport.js";

/** The default deadline of transactions with a payer marker, which the validity of their payer's bundle limits instead. */
export const NO_DEADLINE = 2n ** 53n - 1n;
const MAILBOX = "0x000000000000000000000000000000000000b0d2";
const SENT = toEventSelector("Sent(bytes32,bytes,address,uint256,address,bytes32)");
const SENT_DATA = parseAbiParameters("bytes, address, uint256, address, bytes32");

const message = c.struct({
  sender: c.bytes(20),
  chainId: c.u64,
  receiver: c.bytes(20),
  topic: c.digest,
  payload: c.bytes(0, 4096),
});
export type Message = c.Decoded<typeof message>;
const [MARKER_GAS, PERMIT_GAS] = [4_300n, 50_000n];
const otherLegs = c.list(c.struct({ index: c.u8, digest: c.digest }));

export interface WrappedLeg extends EvmLeg {
  /** What the transaction sends through the mailbox. The bundle aborts if it sends anything else. */
  messages?: Message[];
}

export interface WrapperRequest extends Omit<BundleRequest, "legs"> {
  /** Transactions on any Ethereum rollups, and legs on other rollups. */
  legs: (WrappedLeg | LegRequest)[];
  /** The last block timestamp, in seconds, at which the transactions may execute. By default only the wrapper expires. */
  deadline?: bigint;
}

export const isTransaction = <T extends object>(leg: T | LegRequest): leg is T => "account" in leg;

/** Returns the messages among the logs of a simulated leg. */
export function readMessages(logs: { address: Hex; topics: Hex[]; data: Hex }[]): Message[] {
  return logs
    .filter(({ address, topics }) => address === MAILBOX && topics[0] === SENT)
    .map(({ data }) => decodeAbiParameters(SENT_DATA, data))
    .map(([payload, sender, chainId, receiver, topic]) => ({ sender, chainId, receiver, topic, payload }));
}

/** Signs the transactions offline, and returns the wrapper for `signBundle`. They are valid in no other wrapper. */
export async function buildWrapper(genesis: Genesis, request: WrapperRequest): Promise<Bundle> {
  const { deadline = NO_DEADLINE, ...header } = request;
  c.u64.write(deadline, "bundle.deadline");
  checkSeconds(deadline, "bundle.deadline");
  const { payer } = header;
  const placeholders = request.legs.map((leg) => (isTransaction<WrappedLeg>(leg) ? { rollup: leg.rollup, access: [] } : leg));
  const bundle = buildBundle(genesis, { ...header, legs: placeholders });
  const transactions = request.legs.flatMap((leg, index) => {
    if (!isTransaction<WrappedLeg>(leg)) return [];
    checkLeg(leg, `bundle.legs[${index}]`, ["messages"]);
    const target = getEvmRollup(genesis, leg.rollup, `bundle.legs[${index}].rollup`, true);
    const fields = { from: leg.account.address, nonce: BigInt(leg.nonce), gas: leg.gas + MARKER_GAS };
    return [{ ...leg, ...fields, index, target, chainId: target.evmChainId }];
  });
  const others = bundle.legs
    .map((leg, index) => ({ index, digest: legDigest(leg) }))
    .filter(({ index }) => !isTransaction(request.legs[index]!));
  const extra = others.length > 0 ? hash("OTHER_LEGS", c.serialize(otherLegs, others, "bundle.legs")) : zeroHash;
  const binding = evmBinding(genesis.networkId, { validUntil: deadline, conditions: [] }, transactions, extra);
  const signed = await signLegs(transactions, binding, payerMarker(genesis, bundle));

  const deliveries = new Map<bigint, bigint>();
  for (const [i, { index, target, chainId, gas, messages = [] }] of transactions.entries()) {
    // An execution client receives each message in a transaction of its own, for which the next leg declares the gas.
    const permit = messages.length > 0 ? PERMIT_GAS : 0n;
    const declared = gas + (target.vm === "geth" ? permit + (deliveries.get(chainId) ?? 0n) : 0n);
    deliveries.delete(chainId);
    for (const { chainId: destination, payload } of messages) {
      const cost = 70_000n + 25_000n * BigInt(Math.ceil(size(payload) / 32));
      deliveries.set(destination, (deliveries.get(destination) ?? 0n) + cost);
    }
    const path = `bundle.legs[${index}].messages`;
    bundle.legs[index] = {
      rollup: target.id,
      signer: payer,
      conditions: [{ kind: "timeWindow", lowMs: 0n, highMs: 1000n * deadline + 999n }],
      operations: [operation("transact", declared)],
      access: target.kind === "embedded" ? [] : null,
      entries: [signed[i]!, ...messages.map((each) => bytesToHex(c.serialize(message, each, path)))],
    };
  }
  return bundle;
}

/** Returns the id of a wrapper, and throws a VerificationError unless it carries the bundle with this hash. */
export function identifyWrapper(genesis: Genesis, encoded: Hex, hash: Hex): Hex {
  const wrapper = c.deserialize(storedBundle, parseBytes(encoded, "wrapper"), "wrapper");
  const raws = wrapper.legs.map(({ entries }) => entries[0] ?? "0x");
  ensure(bundleHash(raws.map((raw) => keccak256(raw))) === hash.toLowerCase(), "the wrapper carries another bundle");
  for (const [index, leg] of wrapper.legs.entries()) {
    const chainId = genesis.rollups.find(({ id }) => id === leg.rollup)?.evmChainId;
    const isOnItsChain = Number(chainId) === parseTransaction(raws[index]!).chainId;
    ensure(isOnItsChain && leg.conditions.length > 0, "the wrapper's outcome is not that of its transactions");
  }
  return bundleId(wrapper);
}
