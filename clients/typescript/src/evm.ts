/** Binds and signs bundles of Ethereum transactions (specs/extensions/ethereum/evm.md). */
import { concat, encodeAbiParameters, keccak256, pad, parseAbiParameters, toHex, zeroAddress, zeroHash } from "viem";
import { parseTransaction, type Address, type Hex, type LocalAccount } from "viem";
import { verifyChecksum } from "./addresses.js";
import * as c from "./codec.js";
import { MAX_U64 } from "./encoding.js";
import type { Genesis, Rollup } from "./genesis.js";
import { encodeItem, ItemKind, type SignedBundle } from "./item.js";
import { checkSeconds } from "./times.js";

export const MARKER = "0x000000000000000000000000000000000000b0d1";
const PAYER_MARKER = "0x000000000000000000000000000000000000e2c0";
const MIN_BASE_FEE = 10n ** 9n;
const BINDING = parseAbiParameters(
  "bytes32, uint64, bytes32, (uint256 chainId, address from, uint64 nonce, uint64 gas, bytes to, uint256 value, bytes32 dataHash)[]",
);

const CONDITION_KINDS = {
  blockNumberMin: 1,
  blockNumberMax: 2,
  timestampMin: 3,
  timestampMax: 4,
  storage: 5,
  balance: 6,
  nonce: 7,
  codeHash: 8,
};

/** A condition that aborts the bundle unless it holds before the first leg (A31). */
export type EvmCondition = { rollup: string; value: bigint | Hex } & (
  | { kind: "blockNumberMin" | "blockNumberMax" | "timestampMin" | "timestampMax" }
  | { kind: "balance" | "nonce" | "codeHash"; address: Address }
  | { kind: "storage"; address: Address; slot: bigint | Hex }
);

const condition = c.struct({
  chainId: c.u64,
  kind: c.uint(8, 1),
  value: c.digest,
  address: c.bytes(20),
  slot: c.digest,
});
export const evmBody = c.struct({ validUntil: c.u64, conditions: c.list(condition, 256) });
export type EvmBody = c.Decoded<typeof evmBody>;
const transactions = c.list(c.bytes(1, 65_536), 16, 1);

export interface EvmLeg {
  /** The name of an Ethereum rollup. `signEvmBundle` takes only embedded ones. */
  rollup: string;
  account: Pick<LocalAccount, "address" | "signTransaction">;
  nonce: number;
  gas: bigint;
  /** Omitted for a contract creation. */
  to?: Address;
  data?: Hex;
  value?: bigint;
  /** In wei. The default is the minimum base fee plus the tip, which suffices only while the rollup is not congested. */
  maxFeePerGas?: bigint;
  /** The tip in wei, which buys priority in the mempool. The default is 0. */
  maxPriorityFeePerGas?: bigint;
}

const AMOUNT_FIELDS = ["gas", "value", "maxFeePerGas", "maxPriorityFeePerGas"] as const;
const LEG_FIELDS = ["rollup", "account", "nonce", "to", "data", ...AMOUNT_FIELDS];

/** Throws a MalformedError if a leg has an unknown field, an amount that is not a bigint, a mistyped address or an account that cannot sign. */
export function checkLeg(leg: Partial<EvmLeg>, path: string, otherFields: string[] = []): void {
  c.checkFields(leg, path, [...LEG_FIELDS, ...otherFields]);
  const expected = "a local account, as viem's privateKeyToAccount returns it; for a wallet, use WalletBundles";
  c.check(leg.account?.address && leg.account.signTransaction, `${path}.account`, expected);
  verifyChecksum(leg.to, `${path}.to`);
  for (const name of AMOUNT_FIELDS) {
    c.check(leg[name] === undefined || typeof leg[name] === "bigint", `${path}.${name}`, "a bigint");
  }
}

/** A signed transaction with the id of its rollup. */
interface SignedLeg {
  rollup: number;
  raw: Hex;
}

export interface EvmBundle {
  legs: EvmLeg[];
  /** The last block timestamp, in seconds, at which the bundle may execute. */
  validUntil: bigint;
  conditions?: EvmCondition[];
}

/** The fields of a transaction that the binding covers. */
export interface BoundFields extends Pick<EvmLeg, "gas" | "to" | "data" | "value"> {
  chainId: bigint;
  from: Address;
  nonce: bigint;
}

export function getEvmRollup({ rollups }: Genesis, name: string, path: string, mayBeExternal = false): Rollup {
  const candidates = rollups.filter(({ evmChainId, kind }) => evmChainId && (mayBeExternal || kind === "embedded"));
  const found = candidates.find((rollup) => rollup.name === name);
  const expected = mayBeExternal ? "an Ethereum rollup" : "an embedded EVM rollup";
  c.check(found, path, `${expected} (${candidates.map((rollup) => rollup.name).join(", ")})`);
  return found;
}

const word = (value: bigint | number | Hex) => (typeof value === "string" ? pad(value) : toHex(value, { size: 32 }));

/** Returns the hash that every leg signs, which makes the leg invalid outside this bundle and this network (A30). */
export function evmBinding(
  networkId: Hex,
  { validUntil, conditions }: EvmBody,
  legs: BoundFields[],
  others = zeroHash as Hex,
): Hex {
  const words = conditions.flatMap(({ chainId, kind, value, address, slot }) =>
    [chainId, kind, value, address, slot].map(word),
  );
  const extra = conditions.length > 0 ? keccak256(concat(words)) : others;
  const bound = legs.map((leg) => ({
    ...leg,
    to: leg.to ?? "0x",
    value: leg.value ?? 0n,
    dataHash: keccak256(leg.data ?? "0x"),
  }));
  return keccak256(encodeAbiParameters(BINDING, [networkId, validUntil, extra, bound]));
}

/** Refuses a condition unless it has exactly the fields of its kind, without a mistyped address or time. */
function checkCondition(entry: EvmCondition, path: string): void {
  c.check(Object.hasOwn(CONDITION_KINDS, entry.kind), `${path}.kind`, `one of ${Object.keys(CONDITION_KINDS).join(", ")}`);
  const fields = ["rollup", "kind", "value"];
  if (["storage", "balance", "nonce", "codeHash"].includes(entry.kind)) fields.push("address");
  if (entry.kind === "storage") fields.push("slot");
  c.checkFields(entry, path, fields);
  for (const name of fields) c.check(name in entry, `${path}.${name}`, "given");
  if ("address" in entry) verifyChecksum(entry.address, `${path}.address`);
  if (entry.kind === "timestampMin" || entry.kind === "timestampMax") checkSeconds(BigInt(word(entry.value)), `${path}.value`);
}

/** Returns the hash of the bundle whose transactions have these hashes. */
export const bundleHash = (hashes: Hex[]) => keccak256(concat(hashes));

/** Signs every leg offline. Throws a MalformedError that names the first invalid field. Only a plaintext has a marker (H5). */
export async function signEvmBundle(genesis: Genesis, bundle: EvmBundle, payerMarker?: Hex): Promise<SignedBundle> {
  c.checkFields(bundle, "bundle", ["legs", "validUntil", "conditions"]);
  for (const [i, leg] of bundle.legs.entries()) {
    checkLeg(leg, `bundle.legs[${i}]`);
    getEvmRollup(genesis, leg.rollup, `bundle.legs[${i}].rollup`);
  }
  bundle.conditions?.forEach((entry, i) => checkCondition(entry, `bundle.conditions[${i}]`));
  // A deadline of 0 would denote a plain transaction.
  c.bigUint(1n, MAX_U64).write(bundle.validUntil, "bundle.validUntil");
  checkSeconds(bundle.validUntil, "bundle.validUntil");
  c.check(bundle.legs.length >= 1 && bundle.legs.length <= 16, "bundle.legs", "a list of 1..16 elements");
  const cap = genesis.parameters.evmMaxItemGas;
  const totalGas = bundle.legs.reduce((sum, { gas }) => sum + gas, 0n);
  c.check(totalGas <= cap, "bundle.legs", `a list whose gas limits total at most ${cap}`);
  const conditions = (bundle.conditions ?? []).map((entry, i) => ({
    chainId: getEvmRollup(genesis, entry.rollup, `bundle.conditions[${i}].rollup`).evmChainId,
    kind: CONDITION_KINDS[entry.kind],
    value: word(entry.value),
    address: "address" in entry ? entry.address : zeroAddress,
    slot: "slot" in entry ? word(entry.slot) : zeroHash,
  }));
  const fields = { validUntil: bundle.validUntil, conditions };
  const body = evmBody.write(fields, "bundle");
  const signed = await signTransactions(genesis, bundle.legs, fields, payerMarker);
  const legs = signed.map(({ rollup, raw }) => ({ rollup, digest: keccak256(raw) }));
  const raws = signed.map(({ raw }) => raw);
  return {
    id: bundleHash(legs.map(({ digest }) => digest)),
    kind: ItemKind.EVM_BUNDLE,
    legs,
    item: encodeItem(ItemKind.EVM_BUNDLE, body, transactions.write(raws, "bundle.legs")),
  };
}

/** Binds and signs the legs of a bundle that has only transactions, on any Ethereum rollups. */
async function signTransactions(genesis: Genesis, requests: EvmLeg[], body: EvmBody, payerMarker?: Hex) {
  const legs = requests.map((leg, i) => {
    const { id, evmChainId } = getEvmRollup(genesis, leg.rollup, `bundle.legs[${i}].rollup`, true);
    return { ...leg, namespace: id, chainId: evmChainId, from: leg.account.address, nonce: BigInt(leg.nonce) };
  });
  const raws = await signLegs(legs, evmBinding(genesis.networkId, body, legs), payerMarker);
  return legs.map(({ namespace }, i): SignedLeg => ({ rollup: namespace, raw: raws[i]! }));
}

/** Returns the raw transactions of the legs, each with the marker of a binding. */
export async function signLegs(
  legs: (Omit<EvmLeg, "nonce"> & BoundFields)[],
  binding: Hex,
  payerMarker?: Hex,
): Promise<Hex[]> {
  const accessList = [{ address: MARKER as Address, storageKeys: [binding] }];
  if (payerMarker) accessList.push({ address: PAYER_MARKER, storageKeys: [payerMarker] });
  const signed: Hex[] = [];
  for (const { account, chainId, nonce, gas, to, data, value, maxFeePerGas, maxPriorityFeePerGas = 0n } of legs) {
    signed.push(
      await account.signTransaction({
        type: "eip1559",
        maxFeePerGas: maxFeePerGas ?? MIN_BASE_FEE + maxPriorityFeePerGas,
        maxPriorityFeePerGas,
        accessList,
        chainId: Number(chainId),
        nonce: Number(nonce),
        gas,
        to,
        data,
        value,
      }),
    );
  }
  // The client finds a bundle by any of its transactions, so a remote signer must not return one of another bundle.
  for (const [i, raw] of signed.entries()) {
    const marker = parseTransaction(raw).accessList?.find(({ address }) => address.toLowerCase() === MARKER);
    c.check(marker?.storageKeys[0] === binding, `bundle.legs[${i}].account`, "a signer that keeps the access list");
  }
  return signed;
}
