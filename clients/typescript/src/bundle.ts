/** The encoding, id and signatures of a bundle (specs/core/objects.md, "Bundles and items"). */
import { bytesToHex, type Hex } from "viem";
import * as c from "./codec.js";
import { clientSigningBytes, hash, type Account } from "./crypto.js";
import { MAX_U64 } from "./encoding.js";
import { MalformedError } from "./errors.js";
import { encodeItem, ItemKind, type SignedBundle } from "./item.js";
import { checkMilliseconds, checkSeconds } from "./times.js";

const counter = c.bigUint(0n, MAX_U64 - 1n);

/** The fields of one kind of condition. Any other field is an error, because its author would rely on it in vain. */
function conditionFields<T extends object>(fields: { [Name in keyof T]: c.Codec<T[Name]> }): c.Codec<T> {
  const codec = c.struct<T>(fields);
  return {
    ...codec,
    write(object, path) {
      c.checkFields(object, path, ["kind", ...Object.keys(fields)]);
      return codec.write(object, path);
    },
  };
}

const valueOrAbsence = c.nullable(c.stateValue);
const expectedValue: typeof valueOrAbsence = {
  ...valueOrAbsence,
  write(value, path) {
    c.check(value !== 0n && value !== "0x", path, "null instead, because a key that would hold it is absent");
    return valueOrAbsence.write(value, path);
  },
};

const condition = c.union({
  equals: [1n, conditionFields({ key: c.stateKey, value: expectedValue })],
  atLeast: [2n, conditionFields({ key: c.stateKey, low: c.u64 })],
  inRange: [3n, conditionFields({ key: c.stateKey, low: c.u64, high: c.u64 })],
  nonceIs: [4n, conditionFields({ account: c.publicKey, nonce: counter })],
  heightWindow: [5n, conditionFields({ low: c.u64, high: c.u64 })],
  timeWindow: [6n, conditionFields({ lowMs: c.u64, highMs: c.u64 })],
});
export type Condition = c.Decoded<typeof condition>;

/** The output of an earlier leg (A15). */
export interface Reference {
  leg: number;
  output: string;
}

/** As in the JSON-RPC API, a string is bytes if it starts with `0x` and text otherwise. `{ text }` is always text. */
export type Argument = bigint | string | { text: string } | Reference;

export const isReference = (value: Argument): value is Reference => typeof value === "object" && "leg" in value;
export const isBytes = (value: Argument | undefined): value is Hex =>
  typeof value === "string" && value.startsWith("0x");

const reference = c.struct<Reference>({ leg: c.legIndex, output: c.name });
const [argumentText, argumentBytes] = [c.text(128), c.bytes(0, 1024)];
const argument: c.Codec<Argument> = {
  write(value, path) {
    if (typeof value === "string")
      return isBytes(value) ? argumentBytes.write(value, path) : argumentText.write(value, path);
    if (typeof value !== "object" || value === null) return c.u64.write(value, path);
    if (isReference(value)) return reference.write(value, path);
    if ("text" in value) return argumentText.write(value.text, path);
    throw new MalformedError(path, 'must be a bigint, a string, { text } or { leg, output }; write bytes as "0x" and hex digits');
  },
  read(value, path) {
    if (typeof value === "bigint") return value;
    if (typeof value !== "string") return (Array.isArray(value) ? reference : argumentBytes).read(value, path);
    const text = argumentText.read(value, path);
    return isBytes(text) ? { text } : text;
  },
};

export const operation = c.struct({ name: c.name, arguments: c.list(argument, 8) });
export type Operation = c.Decoded<typeof operation>;

const access = c.struct({ key: c.stateKey, mode: c.enumeration({ read: 0, write: 1 }) });
export type Access = c.Decoded<typeof access>;

export const leg = c.struct({
  rollup: c.u32,
  signer: c.publicKey,
  conditions: c.list(condition, 64),
  operations: c.refine(
    c.list(operation, 64),
    (operations) => operations.flatMap((entry) => entry.arguments).filter(isReference).length <= 32,
    "limited to 32 references",
  ),
  access: c.nullable(c.ascending(c.list(access, 256), ({ key }) => key)),
  entries: c.list(c.bytes(1, 65_536), 1024),
});
export type Leg = c.Decoded<typeof leg>;

export const bundleHeader = {
  payer: c.publicKey,
  nonceKey: c.uint(15),
  sequence: counter,
  validFrom: c.u64,
  validUntil: c.u64,
  deps: c.list(c.digest, 16),
};
export const bundleOptions = { noWait: c.bool, noVerdict: c.bool, maxPrice: c.uint(0xffff_ffff, 1) };
export const bundleCodec = c.struct({ networkId: c.digest, ...bundleHeader, legs: c.list(leg, 16, 1), ...bundleOptions });
const idPreimage = c.struct({ ...bundleHeader, legs: c.list(c.digest), ...bundleOptions });
export type Bundle = c.Decoded<typeof bundleCodec>;

/** The fields of a bundle of protocol version 22, which old blocks hold (U8). */
function fields22<T>(legs: c.Codec<T>) {
  const { deps, ...terms } = bundleHeader;
  const { noWait, maxPrice } = bundleOptions;
  return { ...terms, decideWithin: c.uint(256), deps, legs, noWait, maxPrice };
}
const bundleCodec22 = c.struct({ networkId: c.digest, ...fields22(c.list(leg, 16, 1)) });
const idPreimage22 = c.struct(fields22(c.list(c.digest)));

/** Like `bundleCodec`, but it also reads a bundle from an old block, which has a timeout in place of its deps. */
export const storedBundle: typeof bundleCodec = {
  ...bundleCodec,
  read(values, path) {
    if (!Array.isArray(values) || Array.isArray(values[6])) return bundleCodec.read(values, path);
    const fields = bundleCodec22.read(values, path);
    return { ...fields, noVerdict: fields.decideWithin === 0 };
  },
};

export const legDigest = (fields: Leg): Hex => hash("LEG", c.serialize(leg, fields, "leg"));

/** Returns the id of a bundle whose legs are given as their digests. */
export function idFromDigests(networkId: Hex, fields: c.Decoded<typeof idPreimage> & { decideWithin?: number }): Hex {
  const { decideWithin } = fields;
  if (decideWithin === undefined) return hash("BUNDLE", networkId, c.serialize(idPreimage, fields, "bundle"));
  return hash("BUNDLE", networkId, c.serialize(idPreimage22, { ...fields, decideWithin }, "bundle"));
}

/** Returns the id, which covers everything except the signatures (A1). */
export const bundleId = (bundle: Bundle): Hex =>
  idFromDigests(bundle.networkId, { ...bundle, legs: bundle.legs.map(legDigest) });

/** Returns the accounts that have to sign, in the order of their signatures. */
export const requiredSigners = ({ payer, legs }: Bundle): Hex[] => [
  ...new Set([payer, ...legs.map(({ signer }) => signer)].map((address) => address.toLowerCase() as Hex)),
];

/** Throws a MalformedError if a bundle's deadline or one of its time windows has the wrong unit. */
export function checkTimes({ validUntil, legs }: Bundle): void {
  checkSeconds(validUntil, "bundle.validUntil");
  for (const [index, { conditions }] of legs.entries()) {
    for (const [i, entry] of conditions.entries()) {
      if (entry.kind !== "timeWindow") continue;
      checkMilliseconds(entry.lowMs, `bundle.legs[${index}].conditions[${i}].lowMs`);
      checkMilliseconds(entry.highMs, `bundle.legs[${index}].conditions[${i}].highMs`);
    }
  }
}

/** Signs a bundle. `accounts` has to include the payer and the signer of every leg, in any order. */
export async function signBundle(bundle: Bundle, accounts: Account[]): Promise<SignedBundle> {
  const body = bundleCodec.write(bundle, "bundle");
  checkTimes(bundle);
  const id = bundleId(bundle);
  const signatures = [];
  for (const address of requiredSigners(bundle)) {
    const account = accounts.find((candidate) => candidate.address.toLowerCase() === address);
    c.check(account, "accounts", `a list that includes the signer ${address}`);
    signatures.push(
      c.signature.write(bytesToHex(await account.sign(clientSigningBytes(id))), `signature of ${address}`),
    );
  }
  const item = encodeItem(ItemKind.BUNDLE, body, signatures);
  if (bundle.legs.some(({ rollup }) => rollup === 0)) return { id, kind: ItemKind.SYSTEM, legs: [], item };
  const legs = bundle.legs.map((entry) => ({ rollup: entry.rollup, digest: legDigest(entry) }));
  return { id, kind: ItemKind.BUNDLE, legs, item };
}
