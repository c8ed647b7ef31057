/**
 * Refuses a timestamp that is plausible only in the other unit, before it is signed.
 *
 * Deadlines count seconds, and time windows count milliseconds. A deadline in milliseconds would never pass, and a window
 * in seconds would open in 1970. Nodes accept both, so only a client can notice the mistake.
 */
import { MalformedError } from "./errors.js";

/** The plausible times are those from 2017 to 2286. That leaves 2^40 and 2^53 - 1, which stand for no deadline. */
const isPlausible = (seconds: bigint) => seconds >= 1_500_000_000n && seconds < 10_000_000_000n;

/** Throws a MalformedError if a Unix time in seconds looks like one in milliseconds. */
export function checkSeconds(timestamp: bigint, path: string): void {
  if (!isPlausible(timestamp / 1000n)) return;
  throw new MalformedError(path, `${timestamp} looks like milliseconds, but this time is in seconds; write ${timestamp / 1000n}`);
}

/** Throws a MalformedError if a Unix time in milliseconds looks like one in seconds. */
export function checkMilliseconds(timestamp: bigint, path: string): void {
  if (!isPlausible(timestamp)) return;
  throw new MalformedError(path, `${timestamp} looks like seconds, but this time is in milliseconds; write ${timestamp * 1000n}`);
}
