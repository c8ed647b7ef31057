/**
 * Signs a bundle again after it has timed out behind other bundles, while none of its rollups was late (A8f).
 *
 * A verified abort is final, so at most one attempt takes effect. It also makes a bundle public, so that others can
 * change what its calls do. By default, only a bundle that was public anyway is therefore signed again.
 */
import type { Hex } from "viem";
import type { Bundle } from "./bundle.js";
import type { Receipt } from "./receipts.js";

const QUEUE_TIMEOUT = "TIMEOUT";
const DEFAULT_ATTEMPTS = 3;
const GOSSIPING_ROLES = ["executor", "full"];
/** With less time, a further attempt would probably turn a proven abort into an unknown outcome. */
const MIN_REMAINING_MS = 5_000;

/** A bundle that has provably timed out, and that the client has then signed again. */
export interface Attempt {
  id: Hex;
  fee: bigint;
}

/** Signs a bundle, passes it to `begin` before any node gets it, and waits for as many milliseconds as that returns. */
type Send = (begin: (bundle: Bundle) => number) => Promise<Receipt>;

interface Limits {
  timeoutMs: number;
  /** The caller's choice, which also applies to a bundle that went to a validator. */
  attempts?: number;
  /** Returns the `role` in the status of the node that gets the attempts. */
  getRole: () => Promise<string>;
}

/**
 * Returns the receipt of the last attempt, and the attempts before it, which an error also has as `earlierAttempts`.
 *
 * All attempts share `timeoutMs`. If a further one cannot be signed, the result is the abort of the one before it.
 */
export async function sendInAttempts(send: Send, { timeoutMs, attempts, getRole }: Limits): Promise<[Receipt, Attempt[]]> {
  let bundle!: Bundle;
  let deadline!: number;
  let receipt = await send((first) => {
    [bundle, deadline] = [first, Date.now() + timeoutMs];
    return timeoutMs;
  });
  let earlier: Attempt[] = [];
  const sendAgain: Send = async (begin) => {
    const mustAsk = attempts === undefined && earlier.length === 0;
    if (mustAsk && !GOSSIPING_ROLES.includes(await getRole())) throw new Error("the first attempt was private");
    return send(begin);
  };
  const limit = attempts ?? DEFAULT_ATTEMPTS;
  while (receipt.reason === QUEUE_TIMEOUT && earlier.length + 1 < limit && canRunLater(bundle, receipt)) {
    const earlierAttempts = [...earlier, { id: receipt.id, fee: receipt.fee }];
    const following = await sendSuccessor(sendAgain, deadline).catch((error) => {
      throw Object.assign(error, { earlierAttempts });
    });
    if (!following) break;
    [receipt, earlier] = [following, earlierAttempts];
  }
  return [receipt, earlier];
}

/** Returns the receipt of a further attempt, or null if that has ended before it was submitted. */
function sendSuccessor(send: Send, deadline: number): Promise<Receipt | null> {
  const spareMs = deadline - MIN_REMAINING_MS - Date.now();
  if (spareMs < 0) return Promise.resolve(null);
  return new Promise((resolve, reject) => {
    let state: "signing" | "sending" | "abandoned" = "signing";
    const abandon = () => {
      state = "abandoned";
      resolve(null);
    };
    const timer = setTimeout(abandon, Math.min(spareMs, 2 ** 31 - 1));
    const begin = () => {
      if (state === "abandoned") throw new Error("the call has ended before this attempt was signed");
      clearTimeout(timer);
      state = "sending";
      return deadline - Date.now();
    };
    send(begin).then(resolve, (error) => {
      clearTimeout(timer);
      // A node can reject an attempt and still pass it on, so the earlier abort would promise too much.
      if (state === "sending") reject(error);
      else resolve(null);
    });
  });
}

/** Returns whether a bundle would mean the same at a later position, and could still commit there. */
function canRunLater({ deps, noWait, legs }: Bundle, timeout: Receipt): boolean {
  const hasEnded = legs
    .flatMap(({ conditions }) => conditions)
    .some(
      (condition) =>
        (condition.kind === "heightWindow" && condition.high <= timeout.decidedHeight) ||
        (condition.kind === "timeWindow" && (condition.highMs <= timeout.timeMs || condition.highMs <= Date.now())),
    );
  return deps.length === 0 && !noWait && !hasEnded;
}
