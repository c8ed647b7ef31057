/** Sends JSON-RPC requests, and decides which failures are worth another attempt. */
import { zeroHash, type Hex } from "viem";
import { anyBytes } from "./codec.js";
import { DroppedError, MalformedError, NotFinalError, OutdatedGenesisError, RpcError, TransportError } from "./errors.js";

const NOT_FINAL = 4;
const INTERNAL_ERROR = -32603;
const UNAVAILABLE = -32002;
const REJECTED = -32003;
const LIMIT_EXCEEDED = -32005;
const OTHER_GENESIS = -32008;
const MIN_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 2000;
export const DROPPED_STATUSES = ["replaced", "expired", "evicted", "inadmissible"];
/** A call fails once its transfer is this far behind the minimum rate, so also after this much silence. */
const STALL_MS = 15_000;
const MIN_BYTES_PER_MS = 4;
const MAX_RESPONSE_BYTES = 64 * 1024 * 1024;
const STATUS_TIMEOUT_MS = 1000;
const MAX_WAIT_MS = 9000;
/** A browser has six connections to a host, so half of them stay free for other calls. */
const MAX_HELD_CALLS_IN_BROWSER = 3;
const MAX_HELD_CALLS = 128;
/** The number of calls that each host may be holding, for all clients of this program. */
const heldCalls = new Map<string, number>();

/** Sends a request and returns the text of the response, unless the transfer stalls or outlasts `timeoutMs`. */
async function exchange(url: string, body: string, timeoutMs: number): Promise<string> {
  const controller = new AbortController();
  const deadline = performance.now() + timeoutMs;
  // `fetch` does not report the progress of an upload, so the request gets its time in advance.
  let stallsAt = performance.now() + STALL_MS + body.length / MIN_BYTES_PER_MS;
  const abort = () => controller.abort(new DOMException("the call timed out", "TimeoutError"));
  const startTimer = () => setTimeout(abort, Math.max(0, Math.min(stallsAt, deadline) - performance.now()));
  let timer = startTimer();
  try {
    const headers = { "content-type": "application/json" };
    const response = await fetch(url, { method: "POST", headers, body, signal: controller.signal });
    if (!response.body) return await response.text();
    const reader = response.body.getReader();
    const decoder = new TextDecoder();
    let text = "";
    let size = 0;
    for (;;) {
      const { done, value: chunk } = await reader.read();
      if (done) return text + decoder.decode();
      size += chunk.length;
      if (size > MAX_RESPONSE_BYTES) {
        controller.abort();
        throw new RangeError(`the response exceeds ${MAX_RESPONSE_BYTES} bytes`);
      }
      text += decoder.decode(chunk, { stream: true });
      stallsAt = Math.min(stallsAt + chunk.length / MIN_BYTES_PER_MS, performance.now() + STALL_MS);
      clearTimeout(timer);
      timer = startTimer();
    }
  } finally {
    clearTimeout(timer);
  }
}

/** What the error codes of `fetch` in Node.js mean. Its one timeout covers both the lookup and the connection. */
const NETWORK_FAILURES = new Map([
  ["ENOTFOUND", "the host name does not resolve"],
  ["EAI_AGAIN", "the lookup of the host name timed out or failed; check the name servers"],
  ["ETIMEDOUT", "the connection timed out"],
  ["UND_ERR_CONNECT_TIMEOUT", "the lookup of the host name and the connection together took more than 10 s"],
]);

/** Returns the end of a message for an error of `fetch`. It is empty in a browser, which gives no reason. */
function describeFailure(error: unknown): string {
  const failure = NETWORK_FAILURES.get((error as { cause?: { code?: string } } | undefined)?.cause?.code ?? "");
  return failure ? `: ${failure}` : "";
}

/** Returns a URL for a message, without its credentials, its query and the long parts of its path, which may be keys. */
function hideSecrets(url: string): string {
  const [, scheme = "", host, path = ""] = /^([^/?]*\/\/)?(?:[^/?]*@)?([^/?]*)([^?]*)/.exec(url)!;
  return `${scheme}${host}${path.replace(/[^/]{6,}/g, "...")}`;
}

export async function post<T>(url: string, method: string, params: object, timeoutMs = Infinity) {
  const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method, params });
  let response: { result?: T; error?: { code: number; message: string; data?: unknown } } | null;
  try {
    response = JSON.parse(await exchange(url, body, timeoutMs));
  } catch (cause) {
    throw new TransportError(`${method} got no response from ${hideSecrets(url)}${describeFailure(cause)}`, { cause });
  }
  if (response?.error) throw new RpcError(response.error.code, response.error.message, response.error.data);
  if (response?.result === undefined) throw new TransportError(`${method} got no JSON-RPC response from ${hideSecrets(url)}`);
  return response.result;
}

export const parseBytes = (hex: Hex, path: string) => anyBytes.write(hex, path) as Uint8Array;
const hasCode = (error: unknown, code: number): error is RpcError => error instanceof RpcError && error.code === code;
export const isUnavailable = (error: unknown) => error instanceof TransportError || hasCode(error, UNAVAILABLE);
export const isOtherGenesis = (error: unknown): error is RpcError => hasCode(error, OTHER_GENESIS);
export const isBehind = (error: unknown) =>
  hasCode(error, UNAVAILABLE) && (error.data as { reason?: string } | undefined)?.reason === "behind";
export const isTransient = (error: unknown) =>
  isUnavailable(error) || hasCode(error, LIMIT_EXCEEDED) || isOtherGenesis(error);

/** Returns whether a submission that has failed with this error may nevertheless have worked (specs/extensions/rpc.md). */
export function mayHaveBeenProcessed(error: unknown): boolean {
  // A node applies its limits before it runs a request, and takes nothing while it is behind.
  if (isBehind(error)) return false;
  if (hasCode(error, UNAVAILABLE)) return (error.data as { limit?: string } | undefined)?.limit === undefined;
  return error instanceof TransportError || hasCode(error, INTERNAL_ERROR) || hasCode(error, NOT_FINAL);
}

/** Returns whether a node has answered that a bundle may have run in a block that it lacks. */
export const isOutcomePruned = (error: unknown): error is RpcError =>
  hasCode(error, NOT_FINAL) && (error.data as { oldest_height?: number } | undefined)?.oldest_height !== undefined;

/** The reasons that no later block can change. A node checks the sequence number before it reports EXPIRED. */
const LASTING_REASONS = [
  ...["MALFORMED", "OVERSIZE", "UNKNOWN_KIND", "WRONG_CHAIN", "BAD_REFERENCE", "UNBALANCED", "ACCESS_REQUIRED"],
  ...["NOT_FINAL", "BAD_SIGNATURE", "BAD_BINDING", "EXPIRED"],
];

/** Returns whether a node that is behind could give this rejection for a bundle that has run in a later block. */
export function dependsOnState(error: unknown): boolean {
  if (!hasCode(error, REJECTED)) return false;
  const { reason = "", record } = (error.data ?? {}) as { reason?: string; record?: { status: string } };
  const isKnown = record !== undefined && !DROPPED_STATUSES.includes(record.status);
  return !isKnown && !LASTING_REASONS.includes(reason);
}

/** Returns the rejection that a pruned outcome means for a bundle which has never been sent before. */
export function toRejection({ data }: RpcError): RpcError {
  const { reason, path, detail } = data as Record<string, string>;
  return new RpcError(REJECTED, `${reason} at ${path}: ${detail}`, data);
}

/** Returns the error for a bundle that cannot run any more, but may have run in a block that the node lacks. */
export function makeUnknownOutcomeError(id: Hex, cause?: RpcError): NotFinalError {
  const problem = cause?.message ?? "the node lacks the blocks that would tell";
  const details = [problem, "check that on an archive node before you pay again"];
  return new NotFinalError(id, cause && { cause }, details, "may have executed");
}

/** The rejections after which no copy of a bundle can run, with the status that each means. */
const STATUS_BY_REJECTION = new Map([
  ["SEQUENCE_USED", "replaced"],
  ["EXPIRED", "expired"],
]);

/**
 * Throws unless the wait for a bundle can go on after this error.
 *
 * A refusal concerns only its own request, so it does not end the wait while an earlier copy `mayBeInFlight`, unless
 * it rules out that copy too.
 */
export function throwIfConclusive(error: unknown, id: Hex, mayBeInFlight: boolean): void {
  if (isOutcomePruned(error)) throw makeUnknownOutcomeError(id, error);
  if (mayBeInFlight && hasCode(error, REJECTED)) {
    const { reason = "", record } = (error.data ?? {}) as { reason?: string; record?: { status: string } };
    const status = STATUS_BY_REJECTION.get(reason);
    if (status && (!record || DROPPED_STATUSES.includes(record.status))) throw new DroppedError(id, status, reason);
  }
  if (mayBeInFlight && error instanceof OutdatedGenesisError) throw new NotFinalError(id, { cause: error });
  if (!isTransient(error) && !(mayBeInFlight && error instanceof RpcError)) throw error;
}

function suggestedDelayMs(error: unknown): number {
  if (!(error instanceof RpcError)) return 0;
  const data = error.data as { retry_after_ms?: number; retry_after_seconds?: number } | undefined;
  return Number(data?.retry_after_ms ?? 1000 * (data?.retry_after_seconds ?? 0)) || 0;
}

/** Paces the requests of one wait, and ends them at its deadline. */
export class Poller {
  lastError: unknown;
  /** The height that the node must have before it answers any call, or 0. */
  minHeight = 0;
  #backoffMs = MIN_BACKOFF_MS;
  #attemptedAt = performance.now();
  readonly #deadline: number;

  constructor(
    readonly url: string,
    timeoutMs: number,
  ) {
    if (typeof timeoutMs !== "number" || !(timeoutMs >= 0)) {
      throw new MalformedError("options.timeoutMs", "must be a number of milliseconds");
    }
    this.#deadline = performance.now() + timeoutMs;
  }

  get remainingMs(): number {
    return Math.max(0, Math.ceil(this.#deadline - performance.now()));
  }

  /** Calls a method. With `genesisHash`, a node that has another genesis refuses the call. */
  call<T>(method: string, params: object, genesisHash?: Hex): Promise<T> {
    const conditions = [genesisHash && `genesis_hash=${genesisHash}`, this.minHeight && `min_height=${this.minHeight}`];
    const query = conditions.filter(Boolean).join("&");
    const separator = this.url.includes("?") ? "&" : "?";
    return post<T>(query ? `${this.url}${separator}${query}` : this.url, method, params, this.remainingMs);
  }

  /**
   * Waits until the node has every block that is final now, and makes later calls demand that height.
   *
   * The node must add a block, and that must be dated after this call. Either alone could mislead, because a node adds
   * old blocks while it catches up, and this machine's clock may be slow.
   */
  async awaitCurrentHeight(): Promise<void> {
    const startedMs = Date.now();
    const readHead = () => this.call<{ height: number; time_ms: number }>("seq_getAccount", { address: zeroHash });
    let head = await readHead();
    for (;;) {
      this.minHeight = head.height + 1;
      head = await readHead();
      if (head.time_ms >= startedMs) return;
      await this.pause();
      if (this.remainingMs === 0) throw new TransportError("the node has added no block that is newer than this call");
    }
  }

  /** Calls a method that the node may hold for `waitMs`, which is 0 if too many calls to that host are held already. */
  async callHeld<T>(method: string, makeParams: (waitMs: number) => object): Promise<T> {
    const { location } = globalThis as { location?: { href: string } };
    const { origin } = new URL(this.url, location?.href);
    const count = heldCalls.get(origin) ?? 0;
    if (count >= (location ? MAX_HELD_CALLS_IN_BROWSER : MAX_HELD_CALLS)) return this.call<T>(method, makeParams(0));
    heldCalls.set(origin, count + 1);
    try {
      return await this.call<T>(method, makeParams(Math.min(this.remainingMs, MAX_WAIT_MS)));
    } finally {
      const remaining = heldCalls.get(origin)! - 1;
      if (remaining === 0) heldCalls.delete(origin);
      else heldCalls.set(origin, remaining);
    }
  }

  /** Returns the error for a bundle that is not final at the deadline, with the problems that the node reports. */
  async makeTimeout(id: Hex): Promise<NotFinalError> {
    let details: string[];
    try {
      const { problems = {} } = await post<{ problems?: Record<string, string> }>(this.url, "seq_status", {}, STATUS_TIMEOUT_MS);
      details = Object.entries(problems).map(([code, text]) => `the node reports ${code} (${text})`);
    } catch {
      details = ["the node does not report its status"];
    }
    if (this.lastError instanceof RpcError) details.push(`the node has answered: ${this.lastError.message}`);
    return new NotFinalError(id, { cause: this.lastError }, details);
  }

  /**
   * Waits until the next attempt is due, and for at least the time that the node's `error` suggests.
   *
   * The interval doubles with each attempt. A call that was held has already outlasted it, so the next follows at once.
   */
  async pause(error?: unknown): Promise<void> {
    this.lastError = error ?? this.lastError;
    const delayMs = Math.max(0, this.#attemptedAt + this.#backoffMs - performance.now(), suggestedDelayMs(error));
    await new Promise((resolve) => setTimeout(resolve, Math.min(delayMs, this.remainingMs)));
    this.#backoffMs = Math.min(2 * this.#backoffMs, MAX_BACKOFF_MS);
    this.#attemptedAt = performance.now();
  }
}
