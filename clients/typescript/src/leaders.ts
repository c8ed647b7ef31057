/** The leader schedule (E7), from which the minimum timeout of a bundle follows (A21). */
import type { Hex } from "viem";
import { hash } from "./crypto.js";

/** Returns the index of the leader in each slot. */
function leaderSchedule(seed: Hex, powers: bigint[]): number[] {
  const totalPower = powers.reduce((sum, power) => sum + power);
  const members = powers.map((power, index) => ({
    index,
    power,
    credit: 0n,
    rank: hash("SCHEDULE", seed, BigInt(index)),
  }));
  members.sort((a, b) => (a.rank < b.rank ? -1 : 1));
  return Array.from({ length: 16 * powers.length }, () => {
    for (const member of members) member.credit += member.power;
    const leader = members.reduce((best, member) => (member.credit > best.credit ? member : best));
    leader.credit -= totalPower;
    return leader.index;
  });
}

/** Returns the greatest number of consecutive views whose leaders together have at most `faultyPower`, or 1 (T1). */
export function longestFaultyRun(seed: Hex, powers: bigint[], faultyPower: bigint): number {
  const schedule = leaderSchedule(seed, powers);
  const runs = schedule.map((_, start) => {
    const leaders = new Set<number>();
    let power = 0n;
    for (let length = 0; length < schedule.length; length++) {
      const leader = schedule[(start + length) % schedule.length]!;
      if (!leaders.has(leader)) power += powers[leader]!;
      if (power > faultyPower) return length;
      leaders.add(leader);
    }
    return schedule.length;
  });
  return Math.max(1, ...runs);
}
