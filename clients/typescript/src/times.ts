/**
 * Refuses a timestamp that is plausible only in another unit, before it is signed.
 *
 * Deadlines count seconds, and time windows count milliseconds. A deadline in milliseconds would never pass, and a window
 * in seconds would open in 1970. Nodes accept both, so only a client can notice the mistake.
 */
import { MalformedError } from "./errors.js";

/** The plausible times begin in 2017. */
const FIRST_SECOND = 1_500_000_000n;
/** They end in 2286, or in 2096 for the fine units. That leaves 2^40, 2^53 - 1 and 2^63 - 1, which stand for no deadline. */
const UNITS = {
  seconds: { perSecond: 1n, endSecond: 10_000_000_000n },
  milliseconds: { perSecond: 10n ** 3n, endSecond: 10_000_000_000n },
  microseconds: { perSecond: 10n ** 6n, endSecond: 4_000_000_000n },
  nanoseconds: { perSecond: 10n ** 9n, endSecond: 4_000_000_000n },
};

function checkUnit(timestamp: bigint, unit: keyof typeof UNITS, path: string): void {
  for (const [other, { perSecond, endSecond }] of Object.entries(UNITS)) {
    const seconds = timestamp / perSecond;
    if (other === unit || seconds < FIRST_SECOND || seconds >= endSecond) continue;
    const meant = (timestamp * UNITS[unit].perSecond) / perSecond;
    throw new MalformedError(path, `${timestamp} looks like ${other}, but this time is in ${unit}; write ${meant}`);
  }
}

/** Throws a MalformedError if a Unix time in seconds looks like one in another unit. */
export const checkSeconds = (timestamp: bigint, path: string): void => checkUnit(timestamp, "seconds", path);

/** Throws a MalformedError if a Unix time in milliseconds looks like one in another unit. */
export const checkMilliseconds = (timestamp: bigint, path: string): void => checkUnit(timestamp, "milliseconds", path);
