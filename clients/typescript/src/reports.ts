/**
 * Reads what `seq_getRawBundle` reports about a bundle of Ethereum transactions.
 *
 * The binding does not cover fees (A30), so one signer can sign its leg again and thereby change the bundle's hash. A
 * valid bundle that has any one of the original transactions makes the same calls, and so counts as the same bundle.
 */
import type { Hex } from "viem";
import type { Attempt } from "./attempts.js";
import { ensure } from "./errors.js";
import { bundleHash } from "./evm.js";
import type { ItemIdentity } from "./item.js";
import type { Connection } from "./preparation.js";
import type { Receipt } from "./receipts.js";
import { DROPPED_STATUSES, Poller } from "./transport.js";

/** How long to wait for the blocks of a committed bundle, which an execution client seals later. */
const EXECUTOR_BLOCK_MS = 15_000;

export interface LegOutcome {
  rollup: string;
  hash: Hex;
  /** Why this transaction made the bundle abort. */
  error?: string;
  revertData?: Hex;
}

export interface BundleOutcome extends Pick<Receipt, "status" | "reason"> {
  /** The id for the commands, the dashboard and `seq_getRawBundle`. */
  id: Hex;
  /** The node's unverified report on each transaction. It is empty if the node failed after it sent the receipt. */
  legs: LegOutcome[];
  /** The verified receipt of the bundle, or of the wrapper that carried it. */
  receipt: Receipt;
  /** The wrappers of the same call that have timed out and paid before that one. */
  earlierAttempts: Attempt[];
}

interface Report {
  status: string;
  reason: string;
  legs: (Omit<LegOutcome, "rollup"> & { chainId: Hex; blockNumber: Hex | null })[];
  wrapper?: Hex;
}

/**
 * Returns the report on a pending or committed version of a bundle, or else on one that has failed.
 *
 * The node asks no executors, and holds the call while the bundle is pending.
 */
async function findReport(poller: Poller, hashes: Hex[]): Promise<Report | null> {
  let failed: Report | null = null;
  for (const hash of [bundleHash(hashes), ...hashes]) {
    const report = await poller.callHeld<Report | null>("seq_getRawBundle", (waitMs) => [hash, [], waitMs]);
    if (report?.status === "pending" || report?.status === "committed") return report;
    if (!failed || report?.status === "aborted") failed = report;
  }
  return failed;
}

/** Returns the pending or decided version of a bundle on embedded rollups, if the node has one. */
export async function findReplacement(poller: Poller, bundle: ItemIdentity): Promise<ItemIdentity | null> {
  const original = bundle.legs.map(({ digest }) => digest);
  const report = await findReport(poller, original);
  if (!report || [...DROPPED_STATUSES, "unknown"].includes(report.status)) return null;
  const hashes = report.legs.map(({ hash }) => hash);
  const isVersion = hashes.length === original.length && hashes.some((hash, i) => hash === original[i]);
  ensure(isVersion, "the node reports a bundle with other transactions");
  const legs = bundle.legs.map(({ rollup }, i) => ({ rollup, digest: hashes[i]! }));
  return { id: bundleHash(hashes), kind: bundle.kind, legs };
}

/** Adds the results of the transactions to a receipt, once the chains show their effects. */
export async function describeOutcome(
  { url, genesis }: Connection,
  receipt: Receipt,
  earlierAttempts: Attempt[],
): Promise<BundleOutcome> {
  const { id, status, reason } = receipt;
  const poller = new Poller(url, EXECUTOR_BLOCK_MS);
  let report: Report | null = null;
  while (poller.remainingMs > 0) {
    try {
      report = await poller.callHeld<Report | null>("seq_getRawBundle", (waitMs) => [receipt.id, null, waitMs]);
      if (report?.status === status && (status === "aborted" || report.legs.every((leg) => leg.blockNumber))) break;
      await poller.pause();
    } catch (error) {
      await poller.pause(error); // The outcome is proven, and an error could make the caller pay again.
    }
  }
  const legs = (report?.legs ?? []).map(({ chainId, hash, error, revertData }) => {
    const rollup = genesis.rollups.find(({ evmChainId }) => evmChainId === BigInt(chainId))?.name ?? chainId;
    return { rollup, hash, error, revertData };
  });
  return { id, status, reason, legs, receipt, earlierAttempts };
}
