/** The validators' part of H1 and H2. A client needs none of it, but the vectors check its ciphertexts in this way. */
import { secp256k1 } from "@noble/curves/secp256k1.js";
import { bytesToNumberBE, concatBytes, numberToBytesBE } from "@noble/curves/utils.js";
import { bytesToHex, hexToBytes, type Hex } from "viem";
import { ensure } from "../src/errors.js";
import { bodyCipher, evaluate, hashRecipients, hashToScalar, type Recipients } from "../src/pvss.js";

const { Point } = secp256k1;
const { Fn } = Point;
const G = Point.BASE.toBytes();

/** The library throws for a zero scalar, an invalid point, an infinite sum, an unreduced scalar and a false tag. */
function attempt<T>(compute: () => T): T | null {
  try {
    return compute();
  } catch {
    return null;
  }
}

const combine = (...terms: [bigint, Uint8Array][]) =>
  terms
    .map(([scalar, point]) => Point.fromBytes(point).multiply(Fn.create(scalar)))
    .reduce((sum, product) => sum.add(product))
    .toBytes();

function readScalar(data: Uint8Array): bigint {
  ensure(data.length === 32 && Fn.isValid(bytesToNumberBE(data)), "a scalar is not reduced");
  return bytesToNumberBE(data);
}

/** Returns what a validator can do with a ciphertext, or null if it is invalid. */
export function openCiphertext(data: Uint8Array, label: Hex, recipients: Recipients) {
  const keys = recipients.keys.map((key) => hexToBytes(key));
  const shares = keys.map((_, i) => data.subarray(32 + 33 * i).subarray(0, 33));
  const rest = data.subarray(32 + 33 * keys.length);
  const body = rest.subarray(32 * (recipients.threshold + 1));
  const isValid = attempt(() => {
    const scalars = Array.from({ length: recipients.threshold + 1 }, (_, j) =>
      readScalar(rest.subarray(32 * j, 32 * j + 32)),
    );
    const [e, z, digest] = [scalars[0]!, scalars.slice(1), hashRecipients(recipients)];
    const commitments = keys.map((key, i) => combine([evaluate(z, i), key], [-e, shares[i]!]));
    const isAddressed = bytesToHex(data.subarray(0, 32)) === digest;
    return isAddressed && e === hashToScalar("PVSS_DEALING", label, digest, ...shares, ...commitments, body);
  });
  if (!isValid) return null;

  const state = (i: number, point: Uint8Array) =>
    concatBytes(hexToBytes(label), numberToBytesBE(i, 2), keys[i]!, shares[i]!, point);
  return {
    createShare(i: number, secretKey: Uint8Array): Uint8Array {
      const x = bytesToNumberBE(secretKey);
      const point = combine([Fn.inv(x), shares[i]!]);
      const k = hashToScalar("PVSS_NONCE", secretKey, state(i, point));
      const c = hashToScalar("PVSS_SHARE", state(i, point), combine([k, G]), combine([k, point]));
      return concatBytes(point, Fn.toBytes(c), Fn.toBytes(Fn.create(k + c * x)));
    },

    isValidShare: (i: number, share: Uint8Array) =>
      attempt(() => {
        const [point, c, s] = [
          share.subarray(0, 33),
          readScalar(share.subarray(33, 65)),
          readScalar(share.subarray(65)),
        ];
        const commitments = [combine([s, G], [-c, keys[i]!]), combine([s, point], [-c, shares[i]!])];
        return c === hashToScalar("PVSS_SHARE", state(i, point), ...commitments);
      }) ?? false,

    decrypt: (released: { index: number; share: Uint8Array }[]) =>
      attempt(() => {
        const terms = released.map(({ index: i, share }): [bigint, Uint8Array] => {
          const factors = released.flatMap(({ index: j }) =>
            j === i ? [] : Fn.div(BigInt(j + 1), Fn.create(BigInt(j - i))),
          );
          return [factors.reduce((product, factor) => Fn.mul(product, factor), 1n), share.subarray(0, 33)];
        });
        return bodyCipher(label, combine(...terms)).decrypt(body);
      }),
  };
}
