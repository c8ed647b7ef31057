/** Threshold encryption by publicly verifiable secret sharing on secp256k1 (H1), and the recipients of a committee (H3). */
import { chacha20poly1305 } from "@noble/ciphers/chacha.js";
import { secp256k1 } from "@noble/curves/secp256k1.js";
import { concatBytes, numberToBytesBE } from "@noble/curves/utils.js";
import { hexToBytes, size, type Hex } from "viem";
import { sumPower } from "./certificates.js";
import { hash, hashWide } from "./crypto.js";
import type { Member } from "./genesis.js";

const { Point } = secp256k1;
const { Fn } = Point;

/** The public key of each share, and the number of shares that decrypt. */
export interface Recipients {
  keys: Hex[];
  threshold: number;
}

export const hashRecipients = ({ keys, threshold }: Recipients) =>
  hash("RECIPIENTS", numberToBytesBE(threshold, 2), ...keys);
export const hashToScalar = (...input: Parameters<typeof hashWide>) => Fn.create(hashWide(...input));

/** Returns a polynomial's value for a share, which is that at index + 1. The constant comes first. */
export const evaluate = (polynomial: bigint[], index: number) =>
  polynomial.reduceRight((sum, coefficient) => Fn.create(sum * BigInt(index + 1) + coefficient), 0n);

/** Returns the cipher of a body, given the point p(0)·G. The nonce is constant because a key has only one message. */
export const bodyCipher = (label: Hex, secret: Uint8Array) =>
  chacha20poly1305(hexToBytes(hash("PVSS_KEY", label, secret)), new Uint8Array(12));

/** Returns a ciphertext whose polynomials derive from `seed`, which is 32 secret random bytes. */
export function encrypt(message: Uint8Array, label: Hex, recipients: Recipients, seed: Uint8Array): Uint8Array {
  const [digest, t] = [hashRecipients(recipients), recipients.threshold];
  const entropy = hash("PVSS_NONCE", seed, label, digest, message);
  const coefficients = Array.from({ length: 2 * t }, (_, j) =>
    hashToScalar("PVSS_NONCE", entropy, numberToBytesBE(j, 2)),
  );
  const [p, r] = [coefficients.slice(0, t), coefficients.slice(t)];
  const keys = recipients.keys.map((key) => Point.fromBytes(hexToBytes(key)));
  const share = (polynomial: bigint[]) => keys.map((key, i) => key.multiply(evaluate(polynomial, i)).toBytes());
  const body = bodyCipher(label, Point.BASE.multiply(p[0]!).toBytes()).encrypt(message);
  const shares = share(p);
  const e = hashToScalar("PVSS_DEALING", label, digest, ...shares, ...share(r), body);
  const z = p.map((coefficient, j) => Fn.create(e * coefficient + r[j]!));
  return concatBytes(hexToBytes(digest), ...shares, ...[e, ...z].map((scalar) => Fn.toBytes(scalar)), body);
}

interface Holder {
  power: bigint;
  count: bigint;
}

/** Spends the faulty power in descending order of shares per unit, and rounds the shares bought down. */
function boundFaultyShares(holders: Holder[], budget: bigint): bigint {
  let bought = 0n;
  for (const { power, count } of [...holders].sort((a, b) => Number(b.count * a.power - a.count * b.power))) {
    if (power >= budget) return bought + (count * budget) / power;
    [bought, budget] = [bought + count, budget - power];
  }
  return bought;
}

/** Returns the recipients and each member's number of shares, or null if a member lacks a valid encryption key. */
export function allocateShares(
  members: Pick<Member, "power" | "encryptionKey">[],
): (Recipients & { counts: number[] }) | null {
  const isKey = (key: Hex) => size(key) === 33 && secp256k1.utils.isValidPublicKey(hexToBytes(key));
  if (!members.every(({ encryptionKey }) => isKey(encryptionKey))) return null;
  const total = sumPower(members);
  for (let scale = BigInt(members.length); ; scale++) {
    const holders = members.map(({ power }) => ({ power, count: (3n * scale * power + total) / (3n * total) }));
    const counts = holders.map(({ count }) => Number(count));
    const keys = members.flatMap(({ encryptionKey }, i) => Array<Hex>(counts[i]!).fill(encryptionKey));
    const faulty = Number(boundFaultyShares(holders, (total - 1n) / 3n));
    if (2 * faulty < keys.length) return { keys, threshold: keys.length - faulty, counts };
  }
}
