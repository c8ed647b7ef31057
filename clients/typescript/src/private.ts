/** The entries of private rollups (specs/extensions/execution-clients/execution-protocol.md). */
import { randomBytes } from "@noble/hashes/utils.js";
import { AEAD_ChaCha20Poly1305, KDF_HKDF_SHA256, KEM_MLKEM768_X25519 } from "@panva/hpke-noble";
import { CipherSuite } from "hpke";
import { bytesToHex, concatBytes, hexToBytes, sha256, stringToBytes, type Hex } from "viem";
import { ensure, MalformedError } from "./errors.js";

const ENTRY_INFO = "sequencer private entry 1";
const PUBLIC_KEY = /^0x[0-9a-f]{2432}$/i;
const SALT_BYTES = 32;
const MIN_PADDED_BYTES = 1024;
const PADDING_MARKER = 0x80;
const MAX_TRANSACTION_BYTES = 32 * 1024 - SALT_BYTES - 1;

export interface SealedTransaction {
  /** What goes into the `transactions` of a `clientLeg`. */
  entry: Hex;
  /** A random salt and the transaction. Give it only to those who may read the transaction. */
  opening: Hex;
}

function pad(data: Uint8Array): Uint8Array {
  let size = MIN_PADDED_BYTES;
  while (size <= data.length) size *= 2;
  const padded = new Uint8Array(size);
  padded.set(data);
  padded[data.length] = PADDING_MARKER;
  return padded;
}

/** Encrypts a signed transaction to a private rollup. Each call gives another entry. */
export async function seal(transaction: Hex, publicKey: Hex): Promise<SealedTransaction> {
  if (!PUBLIC_KEY.test(publicKey)) {
    throw new MalformedError("publicKey", "must be 0x and the 2,432 hex digits of the rollup's .pub file");
  }
  if (!/^0x([0-9a-f]{2})+$/i.test(transaction) || transaction.length > 2 + 2 * MAX_TRANSACTION_BYTES) {
    throw new MalformedError("transaction", `must be 0x and the hex of 1 to ${MAX_TRANSACTION_BYTES} bytes`);
  }
  const opening = pad(concatBytes([randomBytes(SALT_BYTES), hexToBytes(transaction)]));
  const suite = new CipherSuite(KEM_MLKEM768_X25519, KDF_HKDF_SHA256, AEAD_ChaCha20Poly1305);
  const key = await suite.DeserializePublicKey(hexToBytes(publicKey));
  const { encapsulatedSecret, ciphertext } = await suite.Seal(key, opening, { info: stringToBytes(ENTRY_INFO) });
  const entry = concatBytes([sha256(opening, "bytes"), encapsulatedSecret, ciphertext]);
  return { entry: bytesToHex(entry), opening: bytesToHex(opening) };
}

/** Returns the only transaction that the rollup can run for an entry, or throws a `VerificationError`. */
export function disclose(entry: Hex, opening: Hex): Hex {
  const padded = hexToBytes(opening);
  ensure(entry.toLowerCase().startsWith(sha256(padded)), "the opening belongs to another entry");
  const data = padded.subarray(0, padded.lastIndexOf(PADDING_MARKER));
  ensure(data.length > SALT_BYTES && bytesToHex(pad(data)) === bytesToHex(padded), "the opening is malformed");
  return bytesToHex(data.subarray(SALT_BYTES));
}
