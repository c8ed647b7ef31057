/** Hands a bundle to a gateway, and checks the wrapper in which the gateway has sent it (A39g). */
import { keccak256, parseTransaction, toHex, type Hex } from "viem";
import { bundleId, legDigest, storedBundle } from "./bundle.js";
import { deserialize } from "./codec.js";
import { DroppedError, ensure, RpcError, SimulationError } from "./errors.js";
import { bundleHash, type SignedLeg } from "./evm.js";
import type { Genesis } from "./genesis.js";
import { ItemKind } from "./item.js";
import type { Simulation } from "./preparation.js";
import { findReport } from "./reports.js";
import { DROPPED_STATUSES, mayHaveBeenProcessed, parseBytes, throwIfConclusive, type Poller } from "./transport.js";
import type { UpgradeFollower } from "./upgrades.js";

/** Returns the bundle's hash and its decided wrapper, whose receipt the caller has to verify. Throws like `sendBundle`. */
export async function sendToGateway(poller: Poller, upgrades: UpgradeFollower, legs: SignedLeg[], validUntil: bigint) {
  const bundle = { txs: legs.map(({ raw }) => raw), validUntil: toHex(validUntil) };
  const hashes = bundle.txs.map((raw) => keccak256(raw));
  const chainIds = bundle.txs.map((raw) => toHex(parseTransaction(raw).chainId!));
  let [needsSending, mayBeInFlight] = [true, false];
  while (poller.remainingMs > 0) {
    let sendError: unknown;
    try {
      if (needsSending) {
        sendError = await upgrades.submit(poller, "seq_sendRawBundle", [bundle]);
        needsSending = sendError !== undefined;
        mayBeInFlight ||= sendError === undefined || mayHaveBeenProcessed(sendError);
      }
      // Another gateway may have sent the bundle, so only the report tells whether a refusal is final.
      const report = await findReport(poller, hashes, chainIds);
      needsSending = !report;
      if (!report && sendError) throw mayBeInFlight ? sendError : await explain(poller, bundle, sendError);
      if (report && DROPPED_STATUSES.includes(report.status)) {
        throw new DroppedError(bundleHash(hashes), report.status, report.reason);
      }
      if (report?.wrapper && report.status !== "pending") return openWrapper(report.wrapper, legs, validUntil);
      await poller.pause();
    } catch (error) {
      throwIfConclusive(error, bundleHash(hashes), mayBeInFlight);
      await poller.pause(error);
    }
  }
  throw await poller.makeTimeout(bundleHash(hashes));
}

/** Returns a SimulationError in place of a gateway's refusal to pay for an abort, and any other error unchanged. */
async function explain(poller: Poller, bundle: object, error: unknown): Promise<unknown> {
  if (!(error instanceof RpcError && (error.data as { reason?: string })?.reason?.startsWith("NO:"))) return error;
  const simulation = await poller.call<Simulation>("seq_simulateRawBundle", [bundle]).catch(() => null);
  return simulation?.status === "aborted" ? new SimulationError(simulation.reason, simulation.legs) : error;
}

/** Returns the id of a wrapper, and throws a VerificationError unless it carries the bundle with this hash. */
export function identifyWrapper(genesis: Genesis, encoded: Hex, hash: Hex): Hex {
  const wrapper = deserialize(storedBundle, parseBytes(encoded, "wrapper"), "wrapper");
  const raws = wrapper.legs.map(({ entries }) => entries[0] ?? "0x");
  ensure(bundleHash(raws.map((raw) => keccak256(raw))) === hash.toLowerCase(), "the wrapper carries another bundle");
  for (const [index, leg] of wrapper.legs.entries()) {
    const chainId = genesis.rollups.find(({ id }) => id === leg.rollup)?.evmChainId;
    const isOnItsChain = Number(chainId) === parseTransaction(raws[index]!).chainId;
    ensure(isOnItsChain && leg.conditions.length > 0, "the wrapper's outcome is not that of its transactions");
  }
  return bundleId(wrapper);
}

/** Decodes a wrapper, and throws a VerificationError unless it carries a version of the bundle. */
function openWrapper(encoded: Hex, sent: SignedLeg[], validUntil: bigint) {
  const wrapper = deserialize(storedBundle, parseBytes(encoded, "wrapper"), "wrapper");
  // Validators do not decode the transactions, so a hostile rollup could claim to have run those of another (A36g).
  const hasRollups = wrapper.legs.length === sent.length && wrapper.legs.every((leg, i) => leg.rollup === sent[i]!.rollup);
  // Anyone can put a leg into a plain wrapper, which has no deadline and commits although executors skip that leg.
  const hasDeadline = wrapper.legs.every(({ conditions }) =>
    conditions.some((condition) => condition.kind === "timeWindow" && condition.highMs / 1000n === validUntil),
  );
  const raws = wrapper.legs.map(({ entries }) => entries[0] ?? "0x");
  const hasTransaction = sent.some(({ raw }, i) => raw === raws[i]);
  ensure(hasRollups && hasDeadline && hasTransaction, "the gateway's wrapper carries other transactions");
  const legs = wrapper.legs.map((leg) => ({ rollup: leg.rollup, digest: legDigest(leg) }));
  const id = bundleHash(raws.map((raw) => keccak256(raw)));
  return { id, wrapper: { id: bundleId(wrapper), kind: ItemKind.BUNDLE, legs } };
}
