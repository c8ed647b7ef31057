/** Hashes and signatures (specs/core/objects.md, "Hashes" and "Signatures"). */
import { ed25519 } from "@noble/curves/ed25519.js";
import { bytesToNumberBE, bytesToNumberLE, concatBytes, numberToBytesBE } from "@noble/curves/utils.js";
import { sha256, sha512 } from "@noble/hashes/sha2.js";
import { bytesToHex, hexToBytes, stringToBytes, type Hex } from "viem";

const { Point } = ed25519;

export const SIGNATURE_SCHEME = "ed25519-libsodium-1";

const TAGS = {
  GENESIS: "ssq-gene",
  GENESIS_BLOCK: "ssq-gblk",
  DIRECTORY: "ssq-dirs",
  BLOCK: "ssq-blck",
  BUNDLE: "ssq-bndl",
  LEG: "ssq-leg0",
  OTHER_LEGS: "ssq-legs",
  COMMITMENT: "ssq-cmmt",
  VALIDATORS: "ssq-vals",
  EPOCH_SEED: "ssq-seed",
  SCHEDULE: "ssq-schd",
  MERKLE_LEAF: "ssq-mlef",
  MERKLE_NODE: "ssq-mnod",
  MERKLE_ROOT: "ssq-mrot",
  STATE_BUCKET: "ssq-sbkt",
  STATE_NODE: "ssq-snod",
  STATE_KEY: "ssq-skey",
  BATCH_HEADER: "ssq-bhdr",
  BATCH_PAYLOAD: "ssq-bpay",
  EVIDENCE: "ssq-evid",
  ATTESTATION: "ssq-stmt",
  CLAIM: "ssq-clam",
  RECIPIENTS: "ssq-rcpt",
  ENCRYPTION_LABEL: "ssq-labl",
  PAYER_MARKER: "ssq-mark",
  PVSS_DEALING: "ssq-deal",
  PVSS_SHARE: "ssq-shar",
  PVSS_KEY: "ssq-ekey",
  PVSS_NONCE: "ssq-nonc",
};

/** The purpose of a protocol signature (G2). */
export const SignatureKind = {
  PROPOSAL: 1,
  NOTARIZE: 2,
  NULLIFY: 3,
  FINALIZE: 4,
  BATCH_HEADER: 5,
  COMMITMENT: 6,
  EXECUTOR: 7,
} as const;

type Part = Uint8Array | Hex | bigint;

function join(prefix: string, parts: Part[]): Uint8Array {
  const toBytes = (part: Part) =>
    typeof part === "bigint" ? numberToBytesBE(part, 8) : typeof part === "string" ? hexToBytes(part) : part;
  return concatBytes(stringToBytes(prefix), ...parts.map(toBytes));
}

/** Returns H(tag ‖ parts). An integer part takes eight bytes in big-endian order. */
export const hash = (tag: keyof typeof TAGS, ...parts: Part[]): Hex => bytesToHex(sha256(join(TAGS[tag], parts)));

/** Returns SHA-512(tag ‖ parts) as an integer, which is long enough to be reduced to a uniform scalar. */
export const hashWide = (tag: keyof typeof TAGS, ...parts: Part[]) => bytesToNumberBE(sha512(join(TAGS[tag], parts)));

/** Returns the 36 bytes that the signers of a bundle sign (A1). */
export const clientSigningBytes = (bundleId: Hex) => join("SSQT", [bundleId]);

/** Returns the 85 bytes that a validator or executor signs (G2). */
export const protocolSigningBytes = (genesisHash: Hex, epoch: bigint, kind: number, number: bigint, digest: Hex) =>
  join("SSQ1", [genesisHash, epoch, Uint8Array.of(kind), number, digest]);

/** Returns null unless `data` is the canonical encoding of a point that is not of small order. */
function decodePoint(data: Uint8Array) {
  try {
    const point = Point.fromBytes(data, false);
    return point.isSmallOrder() ? null : point;
  } catch {
    return null;
  }
}

/** Whether a key is a canonical point of the prime-order group, as every key of a genesis must be (G3). */
export const isPrimeOrderKey = (publicKey: Hex) => decodePoint(hexToBytes(publicKey))?.isTorsionFree() ?? false;

/**
 * Verifies a signature under `ed25519-libsodium-1` (G3).
 *
 * The library's own `verify` accepts more, because it checks the cofactored equation and allows an R of small order.
 */
export function verifySignature(publicKey: Hex, message: Uint8Array, signature: Hex): boolean {
  const [key, data] = [hexToBytes(publicKey), hexToBytes(signature)];
  if (data.length !== 64) return false;
  const [A, R, S] = [decodePoint(key), decodePoint(data.subarray(0, 32)), bytesToNumberLE(data.subarray(32))];
  if (A === null || R === null || S >= Point.Fn.ORDER) return false;
  const challenge = bytesToNumberLE(sha512(concatBytes(data.subarray(0, 32), key, message))) % Point.Fn.ORDER;
  return Point.BASE.multiplyUnsafe(S).equals(R.add(A.multiplyUnsafe(challenge)));
}

/** An Ed25519 account. A wallet or a WebCrypto key can implement this without revealing its secret. */
export interface Account {
  /** The 32-byte public key. */
  address: Hex;
  sign(message: Uint8Array): Uint8Array | Promise<Uint8Array>;
}

/** Returns the account whose secret key is the 32-byte seed of RFC 8032. */
export function seedToAccount(seed: Hex): Account {
  const secret = hexToBytes(seed);
  return { address: bytesToHex(ed25519.getPublicKey(secret)), sign: (message) => ed25519.sign(message, secret) };
}
