/** Maps TypeScript objects to the arrays of specs/core/objects.md, and checks their types and limits in both directions. */
import { bytesToHex, hexToBytes, stringToBytes, type Hex } from "viem";
import { decode, encode, MAX_U64, type Value } from "./encoding.js";
import { MalformedError } from "./errors.js";

export interface Codec<T> {
  write(object: T, path: string): Value;
  read(value: Value, path: string): T;
}
export type Decoded<C> = C extends Codec<infer T> ? T : never;

export const serialize = <T>(codec: Codec<T>, object: T, path = "value") => encode(codec.write(object, path));
export const deserialize = <T>(codec: Codec<T>, data: Uint8Array, path = "value") =>
  codec.read(decode(data, path), path);

export function check(condition: unknown, path: string, expected: string): asserts condition {
  if (!condition) throw new MalformedError(path, `must be ${expected}`);
}

/** Refuses the fields of an object that are not `known`. Plain JavaScript would otherwise lose them in silence. */
export function checkFields(object: object, path: string, known: string[]): void {
  check(typeof object === "object" && object !== null, path, "an object");
  for (const [name, value] of Object.entries(object)) {
    check(value === undefined || known.includes(name), `${path}.${name}`, `omitted; the fields are ${known.join(", ")}`);
  }
}

/** Restricts a codec to the objects that satisfy a predicate. `expected` completes the sentence "must be …". */
export function refine<T>(codec: Codec<T>, holds: (object: T) => boolean, expected: string): Codec<T> {
  return {
    write(object, path) {
      const value = codec.write(object, path);
      check(holds(object), path, expected);
      return value;
    },
    read(value, path) {
      const object = codec.read(value, path);
      check(holds(object), path, expected);
      return object;
    },
  };
}

function primitive<T extends Value>(holds: (value: Value) => boolean, expected: string): Codec<T> {
  const convert = (value: Value, path: string) => (check(holds(value), path, expected), value as T);
  return { write: convert, read: convert };
}

export const bool = primitive<boolean>((value) => typeof value === "boolean", "a boolean");
export const literal = <T extends string>(only: T) => primitive<T>((value) => value === only, `"${only}"`);
export const bigUint = (min: bigint, max: bigint) =>
  primitive<bigint>((value) => typeof value === "bigint" && value >= min && value <= max, `a bigint in ${min}..${max}`);
export const pattern = (regex: RegExp) =>
  primitive<string>((value) => typeof value === "string" && regex.test(value), `a text that matches ${regex}`);
export const text = (maxBytes: number) =>
  primitive<string>(
    (value) => typeof value === "string" && !/\p{Surrogate}/u.test(value) && stringToBytes(value).length <= maxBytes,
    `a text of at most ${maxBytes} bytes`,
  );

/** An integer that is small enough for a number. */
export function uint(max: number, min = 0): Codec<number> {
  const expected = `an integer in ${min}..${max}`;
  return {
    write: (n, path) => (check(Number.isInteger(n) && n >= min && n <= max, path, expected), BigInt(n)),
    read: (n, path) => (check(typeof n === "bigint" && n >= min && n <= max, path, expected), Number(n)),
  };
}

/** A byte string, as hex. Either case is accepted, and decoding gives lower case. */
export function bytes(min: number, max = min): Codec<Hex> {
  const expected = `${min === max ? min : `${min}..${max}`} bytes`;
  const checked = (value: Value, path: string) => {
    check(value instanceof Uint8Array && value.length >= min && value.length <= max, path, expected);
    return value;
  };
  return {
    write(hex, path) {
      check(
        typeof hex === "string" && /^0x[0-9a-fA-F]*$/.test(hex) && hex.length % 2 === 0,
        path,
        `${expected} in hex`,
      );
      return checked(hexToBytes(hex), path);
    },
    read: (value, path) => bytesToHex(checked(value, path)),
  };
}

/** One of several names, each of which is encoded as a number. */
export function enumeration<Name extends string>(codes: Record<Name, number>): Codec<Name> {
  const names = Object.keys(codes) as Name[];
  const expected = `one of ${names.join(", ")}`;
  return {
    write: (name, path) => (check(names.includes(name), path, expected), BigInt(codes[name])),
    read(value, path) {
      const name = names.find((candidate) => BigInt(codes[candidate]) === value);
      check(name, path, expected);
      return name;
    },
  };
}

export function nullable<T>(codec: Codec<T>): Codec<T | null> {
  return {
    write: (object, path) => (object === null ? null : codec.write(object, path)),
    read: (value, path) => (value === null ? null : codec.read(value, path)),
  };
}

export function list<T>(codec: Codec<T>, max = 65_536, min = 0): Codec<T[]> {
  const checked = <E>(array: unknown, path: string) => {
    check(
      Array.isArray(array) && array.length >= min && array.length <= max,
      path,
      `a list of ${min}..${max} elements`,
    );
    return array as E[];
  };
  return {
    write: (objects, path) => checked<T>(objects, path).map((object, i) => codec.write(object, `${path}[${i}]`)),
    read: (values, path) => checked<Value>(values, path).map((value, i) => codec.read(value, `${path}[${i}]`)),
  };
}

/** Restricts a list to strictly ascending keys. Texts must be ASCII, for which JavaScript's order is that of the bytes. */
export function ascending<T>(codec: Codec<T[]>, key: (element: T) => string | number): Codec<T[]> {
  const holds = (elements: T[]) => elements.every((element, i) => i === 0 || key(elements[i - 1]!) < key(element));
  return refine(codec, holds, "strictly ascending");
}

/** An object, which is encoded as the array of its fields in the order in which they are declared. */
export function struct<T extends object>(fields: { [Name in keyof T]: Codec<T[Name]> }): Codec<T> {
  const names = Object.keys(fields) as (keyof T & string)[];
  return {
    write(object, path) {
      check(typeof object === "object" && object !== null, path, "an object");
      return names.map((name) => fields[name].write(object[name], `${path}.${name}`));
    },
    read(values, path) {
      check(Array.isArray(values) && values.length === names.length, path, `an array of ${names.length} fields`);
      return Object.fromEntries(names.map((name, i) => [name, fields[name].read(values[i], `${path}.${name}`)])) as T;
    },
  };
}

type Variant<T> = { [Kind in keyof T]: { kind: Kind } & T[Kind] }[keyof T];

/** An object with a `kind`, which is encoded as the kind's tag followed by the fields of that kind. */
export function union<T extends Record<string, object>>(variants: {
  [Kind in keyof T]: readonly [tag: bigint | string, fields: Codec<T[Kind]>];
}): Codec<Variant<T>> {
  const entries = Object.entries(variants) as [string, readonly [bigint | string, Codec<object>]][];
  const find = (path: string, matches: (kind: string, tag: Value) => boolean) => {
    const entry = entries.find(([kind, [tag]]) => matches(kind, tag));
    check(entry, `${path}.kind`, `one of ${Object.keys(variants).join(", ")}`);
    return entry;
  };
  return {
    write(object, path) {
      const [, [tag, fields]] = find(path, (kind) => kind === object?.kind);
      return [tag, ...(fields.write(object, path) as Value[])];
    },
    read(values, path) {
      check(Array.isArray(values), path, "an array");
      const [kind, [, fields]] = find(path, (_, tag) => tag === values[0]);
      return { kind, ...fields.read(values.slice(1), path) } as Variant<T>;
    },
  };
}

export const u8 = uint(0xff);
export const u16 = uint(0xffff);
export const u32 = uint(0xffff_ffff);
export const u64 = bigUint(0n, MAX_U64);
export const legIndex = uint(15);
export const anyBytes = bytes(0, Infinity);
export const digest = bytes(32);
export const publicKey = bytes(32);
export const signature = bytes(64);
export const name = pattern(/^[a-z][a-z0-9_]{0,31}$/);
export const stateKey = pattern(/^[A-Za-z0-9._:/-]{1,128}$/);

/** An amount or bytes. A key that would hold zero or no bytes is absent. */
export type StateValue = bigint | Hex;
const storedAmount = bigUint(1n, MAX_U64);
const storedBytes = bytes(1, 1024);
export const stateValue: Codec<StateValue> = {
  write: (value, path) =>
    typeof value === "string" ? storedBytes.write(value, path) : storedAmount.write(value, path),
  read: (value, path) => (typeof value === "bigint" ? storedAmount : storedBytes).read(value, path),
};
export const stateEntry = struct({ key: stateKey, value: stateValue });
