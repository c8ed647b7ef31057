/**
 * Makes the state keys of the built-in VMs, and checks those that a user types (specs/core/vms.md, "Built-in VMs").
 *
 * An absent key reads as zero, so an upper bound on a misspelt key always holds. Nodes accept any key, and only the
 * client can notice the mistake.
 */
import type { Hex } from "viem";
import { ACCOUNT_ADDRESS_BYTES, ETHEREUM_ADDRESS_BYTES, isAddress, parseAddress, removeChecksum, verifyChecksum } from "./addresses.js";
import { check } from "./codec.js";
import { MalformedError } from "./errors.js";
import type { Genesis, Rollup } from "./genesis.js";

const digits = (address: string) => address.replace(/^0x/, "").toLowerCase();

/** Returns the state key of an account's balance on a built-in VM. */
export function balanceKey(asset: string, address: Hex): string {
  check(typeof address === "string", "address", "an account's address in hex");
  verifyChecksum(address, "address");
  return `balance/${asset}/${digits(address)}`;
}
export const accountNonceKey = (address: Hex) => `nonce/${digits(address)}`;
export const withdrawnKey = (payee: Hex) => `withdrawn/${digits(payee)}`;
/** Returns the key of the reserve of `asset` in the pool that pairs it with `other`. */
export const reserveKey = (asset: string, other: string) => `pool/${[asset, other].sort().join("-")}/${asset}`;

/** Returns whether this client knows the rollup's operations, and therefore its keys. */
export const isBuiltIn = (rollup: Rollup | undefined): boolean =>
  rollup?.plugin === null && ["key_value", "transfer", "amm", "data"].includes(rollup.vm);

/** What follows each prefix, in the words of an error message. */
const FORMS = {
  "kv/": "NAME",
  "nonce/": "ACCOUNT",
  "balance/": "ASSET/ACCOUNT",
  "pool/": "A-B/A",
  "withdrawn/": "L1_ADDRESS",
};
type Prefix = keyof typeof FORMS;

/** Throws a MalformedError unless the asset can exist. No operation creates one, and only ether enters from the L1 (A20). */
export function checkAsset(genesis: Genesis, asset: string, path: string): void {
  const assets = new Set([...genesis.supplies.keys(), ...(genesis.l1 ? ["eth"] : [])]);
  if (assets.has(asset)) return;
  const known = [...assets].sort().join(", ") || "none";
  throw new MalformedError(path, `this network has no asset '${asset}'; its assets are: ${known}`);
}

/**
 * Returns a key in the spelling under which the rollup stores it. An address may have the prefix `0x` and a
 * checksum, and a pool's assets may come in either order.
 *
 * @throws MalformedError if the rollup has a built-in VM, which can never hold the key.
 */
export function resolveKey(genesis: Genesis, rollup: Rollup | undefined, key: string, path: string): string {
  check(typeof key === "string", path, "a text");
  if (!rollup) return key;
  const isLeafRecord = rollup.security === "validity" && /^(leaves$|leaf\/|has_leaf\/)/.test(key);
  if (isLeafRecord || rollup.state.some((entry) => entry.key === key)) return key;
  if (!isBuiltIn(rollup)) {
    // A plug-in chooses its own keys, apart from the balances of accounts.
    const [, asset, account] = /^balance\/([^/]+)\/(.+)$/.exec(key) ?? [];
    if (!rollup.plugin?.hasTransfers || !asset || !isAddress(account, ACCOUNT_ADDRESS_BYTES)) return key;
    return balanceKey(asset, removeChecksum(account, ACCOUNT_ADDRESS_BYTES, path));
  }
  const prefixes = listPrefixes(genesis, rollup);
  const prefix = prefixes.find((candidate) => key.startsWith(candidate));
  const resolved = prefix && resolveForm(genesis, prefix, key.slice(prefix.length), path);
  if (resolved) return resolved;
  const forms = [...prefixes.map((candidate) => candidate + FORMS[candidate]), "those of its genesis"];
  const warning = "anybody can change such a key, so use the condition nonceIs to sell something once";
  const guess = prefixes.includes("kv/") && /^\w+$/.test(key) ? ` (did you mean 'kv/${key}'?); ${warning}` : "";
  const remedy = prefix ? `write ${prefix}${FORMS[prefix]}` : `its keys are ${forms.join(", ")}${guess}`;
  throw new MalformedError(path, `${rollup.name} can never have the key '${key}'; ${remedy}`);
}

/** Returns the prefixes of the keys that a rollup's legs can write. */
function listPrefixes(genesis: Genesis, { vm, kind, security }: Rollup): Prefix[] {
  if (vm === "data") return [];
  if (security === "validity") return ["balance/"];
  const prefixes: Prefix[] = ["kv/", "nonce/"];
  if (vm === "key_value") return prefixes;
  prefixes.push("balance/");
  if (vm === "amm") prefixes.push("pool/");
  // A secured rollup turns a withdrawal into a transfer, and keeps no total.
  if (genesis.l1 && kind === "embedded") prefixes.push("withdrawn/");
  return prefixes;
}

/** Builds a key from the parts that follow its prefix, or returns undefined if they do not fit. */
function resolveForm(genesis: Genesis, prefix: Prefix, rest: string, path: string): string | undefined {
  if (rest === "") return undefined;
  switch (prefix) {
    case "kv/":
      return prefix + rest;
    case "nonce/":
      return accountNonceKey(parseAccount(rest, path));
    case "balance/": {
      const [, asset, account] = /^([^/]+)\/(.+)$/.exec(rest) ?? [];
      if (!asset || !account) return undefined;
      checkAsset(genesis, asset, path);
      return balanceKey(asset, parseAccount(account, path));
    }
    case "pool/": {
      const [, first, second, asset] = /^([^/-]+)-([^/-]+)\/([^/]+)$/.exec(rest) ?? [];
      if (!first || !second || !asset) return undefined;
      for (const name of [first, second, asset]) checkAsset(genesis, name, path);
      if (first === second || ![first, second].includes(asset)) return undefined;
      return reserveKey(asset, asset === first ? second : first);
    }
    case "withdrawn/":
      if (!isAddress(rest, ETHEREUM_ADDRESS_BYTES) || /^0*$/.test(digits(rest))) return undefined;
      return withdrawnKey(removeChecksum(rest, ETHEREUM_ADDRESS_BYTES, path));
  }
}

function parseAccount(account: string, path: string): Hex {
  if (isAddress(account, ACCOUNT_ADDRESS_BYTES)) return parseAddress(account, path);
  throw new MalformedError(path, `unknown account '${account}'; write its address as 64 hex digits`);
}
