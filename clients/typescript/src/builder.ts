/** Builds bundles from rollup names, checks their keys, and fills in the access sets. */
import type { Hex } from "viem";
import { ACCOUNT_ADDRESS_BYTES, isAddress, parseAddress, verifyChecksum } from "./addresses.js";
import {
  bundleCodec,
  checkTimes,
  isBytes,
  leg as legCodec,
  type Access,
  type Argument,
  type Bundle,
  type Condition,
  type Operation,
} from "./bundle.js";
import { check, checkFields } from "./codec.js";
import { getNamespace, type Genesis, type Rollup } from "./genesis.js";
import { accountNonceKey, balanceKey, checkAsset, isBuiltIn, reserveKey, resolveKey, withdrawnKey } from "./keys.js";

const DEFAULT_VALID_SECONDS = 600n;
const HEADER_FIELDS = ["payer", "nonceKey", "sequence", "validFrom", "validUntil", "deps"];
/** The index of the argument that names the recipient, for each operation that has one. */
const RECIPIENT_POSITIONS = new Map(Object.entries({ transfer: 1, mint: 1, send: 2 }));
const SYSTEM_RECIPIENT_POSITIONS = new Map(Object.entries({ pay: 0, transfer_seat: 2 }));

export interface LegRequest {
  /** A rollup's name, or `system` for a system item (A27). */
  rollup: string;
  /** Defaults to the payer. */
  signer?: Hex;
  conditions?: Condition[];
  operations?: Operation[];
  /** The keys that the leg may touch, in any order. If the bundle needs them (A7b), they are derived for a built-in VM. */
  access?: Access[];
  /** The byte strings to publish on a data rollup (A22). */
  entries?: Hex[];
}

export interface BundleRequest {
  payer: Hex;
  legs: LegRequest[];
  nonceKey?: number;
  sequence: bigint;
  /** The first and last heights that may include the bundle. The window defaults to 1,000, or 10,000 on a devnet. */
  validFrom: bigint;
  /** The last block timestamp, in Unix seconds. The default is ten minutes from now. */
  validUntil?: bigint;
  deps?: Hex[];
  noWait?: boolean;
  /** Commit without the executors, as plain transactions on a client rollup and escapes from a secured one do (A21). */
  noVerdict?: boolean;
  /** The highest multiple of the lowest fees to pay. A client defaults to `suggestMaxPrice` (A54c). */
  maxPrice?: number;
}

export const DEFAULT_MAX_PRICE = 100;

/** The raised prices by namespace and resource, as in the result of `seq_getAccount`. */
export type Prices = Record<string, Record<string, number>>;

/** Returns a `maxPrice` that the prices of the system and of the rollups that some legs use are unlikely to reach soon. */
export function suggestMaxPrice(genesis: Genesis, prices: Prices, legs: Bundle["legs"] = []): number {
  const sends = legs.flatMap((leg) => leg.operations).filter(({ name }) => name === "send");
  const used = [...legs.map((leg) => leg.rollup), ...sends.map((send) => Number(send.arguments[0]))];
  const names = ["system", ...genesis.rollups.filter(({ id }) => used.includes(id)).map(({ name }) => name)];
  const raised = names.flatMap((name) => Object.values(prices[name] ?? {}));
  return Math.min(Math.max(DEFAULT_MAX_PRICE, 4 * Math.max(1, ...raised)), 0xffff_ffff);
}

/** Returns an operation, such as `operation("transfer", "gold", bob.address, 7n)`. specs/extensions/rpc.md lists the built-in ones. */
export const operation = (name: string, ...args: Argument[]): Operation => ({ name, arguments: args });

/** Returns the memo with which a transaction on a client rollup runs only in a leg that this account has signed (A59). */
export const makeBinding = (signer: Hex) => `sequencer:${signer.slice(2).toLowerCase()}`;

/** Returns a leg with signed transactions in a client rollup's own format, which may use `gas` together (A58). */
export function clientLeg(leg: { rollup: string; signer?: Hex; transactions: Hex[]; gas: bigint }): LegRequest {
  checkFields(leg, "leg", ["rollup", "signer", "transactions", "gas"]);
  const { transactions, gas, ...rest } = leg;
  return { ...rest, operations: [operation("execute", gas)], entries: transactions };
}

/** Returns the default `validUntil`: ten minutes after the local clock, or after block time if that is later. */
export function chooseValidUntil(blockTimeMs = 0n): bigint {
  const now = BigInt(Date.now());
  return (blockTimeMs > now ? blockTimeMs : now) / 1000n + DEFAULT_VALID_SECONDS;
}

/**
 * Builds an unsigned bundle offline. Throws a MalformedError that names the first invalid field.
 *
 * A misspelt key would read as zero, so a key that a built-in VM can never hold is invalid. So is an operation that
 * would put funds where nobody can get them back, an asset that cannot exist, an address with a wrong checksum, and
 * a time in the wrong unit.
 */
export function buildBundle(genesis: Genesis, request: BundleRequest): Bundle {
  checkFields(request, "bundle", [...HEADER_FIELDS, "legs", "noWait", "noVerdict", "maxPrice"]);
  const { payer, sequence, validFrom, nonceKey = 0, deps = [] } = request;
  const { noWait = false, noVerdict = false, maxPrice = DEFAULT_MAX_PRICE } = request;
  verifyChecksum(payer, "bundle.payer");
  const rollups = request.legs.map((leg) => genesis.rollups.find(({ name }) => name === leg.rollup));
  const touchesExternal = rollups.some((rollup) => rollup?.kind === "external");
  const legs = request.legs.map((leg, i) => {
    checkFields(leg, `bundle.legs[${i}]`, ["rollup", "signer", "conditions", "operations", "access", "entries"]);
    const { signer = payer, entries = [] } = leg;
    const rollup = getNamespace(genesis, leg.rollup, `bundle.legs[${i}].rollup`);
    const { conditions, operations, declared } = resolveKeys(genesis, rollups[i], { ...leg, signer }, `bundle.legs[${i}]`);
    const canDerive = touchesExternal && isBuiltIn(rollups[i]);
    const access = declared ?? (canDerive ? impliedAccess(signer, conditions, operations) : null);
    const needsAccess = touchesExternal && rollups[i]?.kind === "embedded";
    check(access || !needsAccess, `bundle.legs[${i}].access`, "given, because the bundle touches an external rollup");
    return { rollup, signer, conditions, operations, access: access && mergeAccess(access), entries };
  });
  const validUntil = request.validUntil ?? chooseValidUntil();
  const bundle = {
    networkId: genesis.networkId,
    payer,
    nonceKey,
    sequence,
    validFrom,
    validUntil,
    deps,
    legs,
    noWait,
    noVerdict,
    maxPrice,
  };
  const checked = bundleCodec.read(bundleCodec.write(bundle, "bundle"), "bundle");
  checkTimes(checked);
  return checked;
}

/**
 * Returns a leg's conditions, operations and declared access set with their keys in the stored spelling, and checks its assets.
 *
 * The key of an operation that writes needs no check, because the operation fails if the key cannot exist.
 */
function resolveKeys(genesis: Genesis, rollup: Rollup | undefined, leg: LegRequest & { signer: Hex }, path: string) {
  // Encoding the leg first reports a field that has the wrong name or type.
  const fields = { rollup: 0, signer: leg.signer, access: null, entries: [] };
  const { conditions = [], operations = [], access } = leg;
  legCodec.write({ ...fields, conditions, operations }, path);
  checkAddresses(rollup, leg, path);

  const resolve = (key: string, field: string) => resolveKey(genesis, rollup, key, `${path}.${field}`);
  const resolvedConditions = conditions.map((condition, i) =>
    "key" in condition ? { ...condition, key: resolve(condition.key, `conditions[${i}].key`) } : condition,
  );
  const checkedOperations = operations.map((entry, i) => checkOperation(genesis, rollup, entry, `${path}.operations[${i}]`));
  const resolvedOperations = checkedOperations.map((entry, i) => {
    for (const position of findAssetPositions(rollup, entry.name)) {
      const asset = entry.arguments[position];
      if (isText(asset)) checkAsset(genesis, asText(asset), `${path}.operations[${i}].arguments[${position}]`);
    }
    const [first, ...others] = entry.arguments;
    if (entry.name !== "read" || !isText(first)) return entry;
    return operation("read", { text: resolve(asText(first), `operations[${i}].arguments[0]`) }, ...others);
  });
  // A leg must declare what it writes, even if the rollup does not keep it.
  const used = isBuiltIn(rollup) ? impliedAccess(leg.signer, [], checkedOperations) : [];
  const written = used.filter(({ mode }) => mode === "write");
  const declared = access?.map((entry, i) =>
    written.some(({ key }) => key === entry.key) ? entry : { ...entry, key: resolve(entry.key, `access[${i}].key`) },
  );
  return { conditions: resolvedConditions, operations: resolvedOperations, declared };
}

/** Refuses a leg with a wrong checksum in an address, or with a recipient that nobody can own. */
function checkAddresses(rollup: Rollup | undefined, leg: LegRequest, path: string): void {
  verifyChecksum(leg.signer, `${path}.signer`);
  leg.conditions?.forEach((condition, i) => {
    if (condition.kind === "nonceIs") verifyChecksum(condition.account, `${path}.conditions[${i}].account`);
    if (condition.kind === "equals") verifyChecksum(condition.value, `${path}.conditions[${i}].value`);
  });
  const positions = leg.rollup === "system" ? SYSTEM_RECIPIENT_POSITIONS : hasBalances(rollup) ? RECIPIENT_POSITIONS : null;
  for (const [i, entry] of (leg.operations ?? []).entries()) {
    for (const [position, value] of entry.arguments.entries()) {
      const field = `${path}.operations[${i}].arguments[${position}]`;
      const isRecipient = positions?.get(entry.name) === position && isBytes(value);
      if (isRecipient && isAddress(value, ACCOUNT_ADDRESS_BYTES)) parseAddress(value, field);
      else verifyChecksum(value, field);
    }
  }
}

/**
 * Refuses an operation that would put funds where nobody can get them back, and gives `donate_liquidity` its name on the nodes.
 *
 * A built-in pool issues no shares. Ether on a rollup without a recovery address may have no payee after a freeze (S2).
 */
function checkOperation(genesis: Genesis, rollup: Rollup | undefined, entry: Operation, path: string): Operation {
  if (!hasBalances(rollup)) return entry;
  const { name, arguments: args } = entry;
  if (isBuiltIn(rollup) && name === "donate_liquidity") return { ...entry, name: "add_liquidity" };
  const locksFunds = isBuiltIn(rollup) && name === "add_liquidity" && !genesis.isDevelopment;
  check(!locksFunds, `${path}.name`, '"donate_liquidity", because nothing can take funds out of a pool again');
  let destination: Rollup | undefined;
  if (name === "mint" && asText(args[0]) === "eth") destination = rollup;
  if (name === "send" && asText(args[1]) === "eth") destination = genesis.rollups.find(({ id }) => id === Number(args[0]));
  const lacksPayee = genesis.l1 && destination && hasBalances(destination) && /^0x0*$/.test(destination.recoveryAddress);
  check(!lacksPayee, path, "for a rollup with a recovery address, or nobody might be able to collect its ether after a freeze");
  return entry;
}

const hasBalances = (rollup: Rollup | undefined) =>
  rollup?.plugin ? rollup.plugin.hasTransfers : ["transfer", "amm"].includes(rollup?.vm ?? "");

/** Returns the indexes of an operation's assets. A plug-in cannot create one (A40), but may have its own swap. */
function findAssetPositions(rollup: Rollup | undefined, name: string): number[] {
  if (!hasBalances(rollup)) return [];
  if (["transfer", "burn", "mint", "read_balance"].includes(name)) return [0];
  if (name === "send") return [1];
  return isBuiltIn(rollup) && ["swap", "add_liquidity"].includes(name) ? [0, 1] : [];
}

const isText = (value: Argument | undefined) =>
  typeof value === "string" ? !isBytes(value) : typeof value === "object" && "text" in value;

const asText = (value: Argument | undefined) =>
  typeof value === "object" && "text" in value ? value.text : String(value);

/** Sorts an access set and lists each key once, for writing if any entry writes it. */
function mergeAccess(access: Access[]): Access[] {
  const written = new Set(access.filter(({ mode }) => mode === "write").map(({ key }) => key));
  const merged = new Map(access.map((entry) => [entry.key, written.has(entry.key) ? write(entry.key) : entry]));
  return [...merged.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
}

const read = (key: string): Access => ({ key, mode: "read" });
const write = (key: string): Access => ({ key, mode: "write" });

/** Returns the keys that a leg on a built-in VM touches if it succeeds (specs/core/vms.md, "Built-in VMs"). */
export function impliedAccess(signer: Hex, conditions: Condition[], operations: Operation[]): Access[] {
  const conditionKeys = conditions.flatMap((condition) => {
    if (condition.kind === "nonceIs") return [write(accountNonceKey(signer))];
    return "key" in condition ? [read(condition.key)] : [];
  });
  return [...conditionKeys, ...operations.flatMap((entry) => operationKeys(signer, entry))];
}

/** An argument of the wrong type yields a wrong key, which is harmless because the operation then reverts. */
function operationKeys(signer: Hex, { name, arguments: args }: Operation): Access[] {
  const text = (i: number) => asText(args[i]);
  const address = (i: number, value = args[i]) => (isBytes(value) ? value : signer);
  const balance = (asset: number, owner = signer) => write(balanceKey(text(asset), owner));
  const reserve = (asset: number) => write(reserveKey(text(asset), text(1 - asset)));
  switch (name) {
    case "set":
    case "delete":
    case "add":
      return [write(text(0))];
    case "read":
      return [read(text(0))];
    case "transfer":
      return [balance(0), balance(0, address(1))];
    case "burn":
      return [balance(0)];
    case "mint":
      return [balance(0, address(1))];
    case "read_balance":
      return [read(balanceKey(text(0), address(1)))];
    case "send":
      return [balance(1)];
    case "withdraw":
      return [write(balanceKey("eth", signer)), write(withdrawnKey(address(0)))];
    case "swap":
    case "add_liquidity":
      return [balance(0), balance(1), reserve(0), reserve(1)];
    default:
      return [];
  }
}
