/** Canonical MessagePack (specs/core/objects.md, "Encoding"). */
import { Encoder } from "@msgpack/msgpack";
import { equalBytes } from "@noble/curves/utils.js";
import { MalformedError } from "./errors.js";

export type Value = bigint | string | boolean | null | Uint8Array | readonly Value[];

export const MAX_U64 = 2n ** 64n - 1n;
const MAX_TEXT_BYTES = 1024;
const MAX_DEPTH = 32;

const encoder = new Encoder({ useBigInt64: true });
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function encode(value: Value): Uint8Array {
  return encoder.encode(narrowIntegers(value));
}

/** The library writes every bigint in eight bytes, and only a number in its shortest form. */
function narrowIntegers(value: Value): unknown {
  if (typeof value === "bigint") return value < 2n ** 32n ? Number(value) : value;
  return Array.isArray(value) ? value.map(narrowIntegers) : value;
}

/**
 * Decodes one value, and throws a MalformedError that names `path` unless `data` is its canonical encoding. The
 * limit on the length of an array depends on the field, so the codecs enforce it.
 *
 * The library's decoder is not used because it allocates each array at its declared length and has no depth limit. A
 * hostile node could exhaust the memory with a few kilobytes of nested array headers.
 */
export function decode(data: Uint8Array, path = "value"): Value {
  let offset = 0;
  const fail = (detail: string): never => {
    throw new MalformedError(path, `${detail} at byte ${offset}`);
  };
  const take = (length: number) =>
    offset + length > data.length ? fail("ends early") : data.subarray(offset, (offset += length));
  const integer = (width: number) => take(width).reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
  const length = (width: number) => Number(integer(width));

  function text(size: number): string {
    if (size > MAX_TEXT_BYTES) fail("has a text that is too long");
    const bytes = take(size);
    try {
      return utf8.decode(bytes);
    } catch {
      return fail("has invalid UTF-8");
    }
  }

  function array(size: number, depth: number): Value[] {
    if (depth >= MAX_DEPTH) fail("is nested too deeply");
    const elements = [];
    while (elements.length < size) elements.push(next(depth + 1));
    return elements;
  }

  function next(depth: number): Value {
    const type = length(1);
    if (type < 0x80) return BigInt(type);
    if (type >= 0x90 && type <= 0x9f) return array(type - 0x90, depth);
    if (type >= 0xa0 && type <= 0xbf) return text(type - 0xa0);
    if (type === 0xc0) return null;
    if (type === 0xc2 || type === 0xc3) return type === 0xc3;
    if (type >= 0xc4 && type <= 0xc6) return take(length(1 << (type - 0xc4)));
    if (type >= 0xcc && type <= 0xcf) return integer(1 << (type - 0xcc));
    if (type >= 0xd9 && type <= 0xdb) return text(length(1 << (type - 0xd9)));
    if (type === 0xdc || type === 0xdd) return array(length(2 << (type - 0xdc)), depth);
    return fail("has a type that the protocol does not use");
  }

  const value = next(0);
  if (!equalBytes(encode(value), data)) throw new MalformedError(path, "is not canonically encoded");
  return value;
}
