/**
 * Keeps a client's reads from going back in time (specs/extensions/rpc.md, "Minimum height").
 *
 * A commitment has the state of an external rollup that its executors have attested last. The system state records the
 * height of that state and of the rollup's last change, so proofs of those two values show whether it lacks anything.
 */
import { TransportError } from "./errors.js";
import type { ProvenState } from "./state.js";
import { isBehind, Poller, post } from "./transport.js";

/** How long a read is repeated while the node is behind its minimum height. */
const MAX_CATCH_UP_MS = 15_000;
/** A power cut breaks all connections in the pool of `fetch`, and each attempt removes one of them. */
const MAX_RECONNECTIONS = 16;
const READ_METHODS = /^(seq_|dev_|rpc\.|eth_|net_|web3_|debug_|trace_|ots_|txpool_)(?!send|new|getFilterChanges|uninstall)/;
/** The reads with which a client learns about a node and its chain, even if that node is behind. */
const METHODS_WITHOUT_MIN_HEIGHT = ["seq_status", "seq_genesis", "seq_getEpochChanges"];

/** Returns the proven amount under a key of the system state at a height. */
type SystemReader = (key: string, height: bigint) => Promise<bigint>;

const max = (first: bigint, second = 0n) => (first > second ? first : second);

/** The heights that reads must include. A read of an external rollup does not wait for outcomes on other rollups. */
export class MinHeights {
  #highest = 0n;
  #onAllRollups = 0n;
  readonly #byRollup = new Map<number, bigint>();

  /** Makes later reads include what was decided up to `height` on the rollups with these ids, or by default on all. */
  include(height: bigint, rollups: number[] = []): void {
    this.#highest = max(height, this.#highest);
    if (rollups.length === 0) this.#onAllRollups = max(height, this.#onAllRollups);
    for (const rollup of rollups) this.#byRollup.set(rollup, max(height, this.#byRollup.get(rollup)));
  }

  /** Returns the minimum height for a read of one external rollup, or by default for any read. */
  get(externalRollup?: number): bigint {
    return externalRollup === undefined ? this.#highest : max(this.#onAllRollups, this.#byRollup.get(externalRollup));
  }
}

/** Like `post`, but a read names a minimum height, and is repeated if the node is behind or its connection breaks. */
export async function postWithMinHeight<T>(url: string, method: string, params: object, minHeight: bigint): Promise<T> {
  if (!READ_METHODS.test(method)) return post<T>(url, method, params);
  if (minHeight > 0n && !METHODS_WITHOUT_MIN_HEIGHT.includes(method)) {
    url += `${url.includes("?") ? "&" : "?"}min_height=${minHeight}`;
  }
  const poller = new Poller(url, MAX_CATCH_UP_MS);
  let reconnections = 0;
  for (;;) {
    try {
      return await post<T>(url, method, params);
    } catch (error) {
      if (poller.remainingMs === 0) throw error;
      if (isBehind(error)) await poller.pause();
      else if (isBrokenConnection(error) && reconnections < MAX_RECONNECTIONS) reconnections++;
      else throw error;
    }
  }
}

/** Recognizes the errors of Node.js. A browser repeats such a request by itself. */
function isBrokenConnection(error: unknown): boolean {
  if (!(error instanceof TransportError)) return false;
  const code = (error.cause as { cause?: { code?: string } } | undefined)?.cause?.code;
  return ["ECONNRESET", "EPIPE", "UND_ERR_SOCKET"].includes(code ?? "");
}

/** Returns whether an external rollup's proven state includes all items that were decided up to `height`. */
export async function isAttestedThrough(state: ProvenState, height: bigint, readSystem: SystemReader): Promise<boolean> {
  if (state.height < height) return false;
  if (state.resolvedHeight >= height) return true;
  const changedHeight = await readSystem(`changed/${state.namespace}`, state.height);
  if (state.resolvedHeight >= changedHeight) return true;
  const attestedHeight = await readSystem(`certified/${state.namespace}`, state.height);
  return attestedHeight >= height || attestedHeight >= changedHeight;
}

/**
 * Returns the lowest height whose commitment has a state of the rollup with all items decided up to `first`.
 *
 * The commitment at `last` must have such a state.
 */
export async function findFirstAttestation(rollup: number, first: bigint, last: bigint, readSystem: SystemReader) {
  const changedHeight = await readSystem(`changed/${rollup}`, first);
  while (first < last) {
    const middle = (first + last) / 2n;
    if ((await readSystem(`certified/${rollup}`, middle)) >= changedHeight) last = middle;
    else first = middle + 1n;
  }
  return first;
}
