/**
 * Parses the addresses that people type or paste.
 *
 * The commands print an account's address with a checksum in the case of its letters, by the rule of EIP-55. An address
 * whose letters all have one case has no checksum.
 */
import { keccak256, stringToBytes, type Hex } from "viem";
import { isPrimeOrderKey } from "./crypto.js";
import { MalformedError } from "./errors.js";

export const ACCOUNT_ADDRESS_BYTES = 32;
export const ETHEREUM_ADDRESS_BYTES = 20;

/** Returns an account's address or an Ethereum address with a checksum. */
export function formatAddress(address: Hex): Hex {
  const digits = address.slice(2).toLowerCase();
  const hash = keccak256(stringToBytes(digits)).slice(2);
  return `0x${[...digits].map((digit, i) => (hash[i]! >= "8" ? digit.toUpperCase() : digit)).join("")}`;
}

/** Returns whether a value has the form of an address of `size` bytes, with or without `0x`. It may be mistyped. */
export const isAddress = (value: unknown, size: number): value is string =>
  typeof value === "string" && /^(0x)?[0-9a-fA-F]*$/.test(value) && value.replace(/^0x/, "").length === 2 * size;

/** Returns an address of `size` bytes in lower case, or throws a MalformedError if its form or its checksum is wrong. */
export function removeChecksum(text: unknown, size: number, path: string): Hex {
  if (!isAddress(text, size)) throw new MalformedError(path, `must be an address, 0x and ${2 * size} hex digits`);
  const digits = text.replace(/^0x/, "");
  const address: Hex = `0x${digits.toLowerCase()}`;
  const hasChecksum = digits !== digits.toLowerCase() && digits !== digits.toUpperCase();
  if (hasChecksum && formatAddress(address) !== `0x${digits}`) {
    throw new MalformedError(path, `${text} is mistyped, as the checksum in the case of its letters shows; copy the address again`);
  }
  return address;
}

/**
 * Returns an account's address in lower case, as the JSON-RPC API takes it.
 *
 * @throws MalformedError if the text is not 64 hex digits, its checksum is wrong, or it is not a public key.
 */
export function parseAddress(text: string, path = "address"): Hex {
  const address = removeChecksum(text, ACCOUNT_ADDRESS_BYTES, path);
  if (isPrimeOrderKey(address)) return address;
  throw new MalformedError(path, `nobody can own ${address}, so it is mistyped or is not an address; copy the address again`);
}

/** Verifies the checksum of a value that has the form of either kind of address, and ignores any other value. */
export function verifyChecksum(value: unknown, path: string): void {
  for (const size of [ACCOUNT_ADDRESS_BYTES, ETHEREUM_ADDRESS_BYTES]) {
    if (isAddress(value, size) && value.startsWith("0x")) removeChecksum(value, size, path);
  }
}
