/** Signs and relays wallet bundles, which need only one EIP-712 signature (docs/guides/wallets.md). */
import { decodeFunctionResult, encodeAbiParameters, encodeFunctionData, getAbiItem, parseAbi } from "viem";
import { encodePacked, keccak256, size, slice, stringToBytes, toFunctionSignature, toHex, zeroHash } from "viem";
import type { Abi, Address, Hex } from "viem";
import { ETHEREUM_ADDRESS_BYTES, removeChecksum } from "./addresses.js";
import type { Client } from "./client.js";
import { check, checkFields } from "./codec.js";
import { RpcError } from "./errors.js";
import { getEvmRollup, type EvmLeg } from "./evm.js";
import type { Rollup } from "./genesis.js";
import { MAX_ITEM_BYTES } from "./item.js";
import { getTimestamp, type SendOptions } from "./preparation.js";
import type { BundleOutcome } from "./reports.js";
import { checkSeconds } from "./times.js";

/** This includes the time for which a person reads the bundle in her wallet. */
const VALID_SECONDS = 300n;
const VERSION = "2";
const MAX_LEGS = 16;
const MAX_MESSAGES = 16;
const SERIES_BYTES = 24;
const SIGNATURE_BYTES = 65;
// These bound what a relayer adds to the calldata: once, for each leg, and for each of the contract's messages.
const WRAPPER_BYTES = 256;
const LEG_BYTES = 352;
const MESSAGE_BYTES = 96;
const EXECUTION_REVERTED = 3;
const STATUSES = ["unused", "executed", "cancelled", "replaced"] as const;

/** The contract's ABI. The owner calls `cancel` and `execute` with ordinary transactions. */
export const walletBundlesAbi = parseAbi([
  "struct Leg { uint256 chainId; address to; uint256 value; bytes32 methodHash; bytes32 dataHash; }",
  "struct Bundle { address owner; address relayer; bytes32 nonce; uint256 deadline; Leg[] legs; }",
  "function version() view returns (string)",
  "function networkId() view returns (bytes32)",
  "function getAccount(address owner) view returns (address)",
  "function getNextNonce(address owner, bytes24 series) view returns (bytes32)",
  "function getStatus(Bundle bundle) view returns (uint8)",
  "function runLeg(Bundle bundle, uint256 index, string method, bytes data, bytes signature)",
  "function cancel(bytes32 nonce)",
  "function execute(address to, uint256 value, bytes data)",
  "event Executed(address indexed owner, bytes32 indexed nonce, bytes32 digest)",
  "event Cancelled(address indexed owner, bytes32 indexed nonce)",
]);

const TYPES = {
  Bundle: [
    { name: "owner", type: "address" },
    { name: "relayer", type: "address" },
    { name: "nonce", type: "bytes32" },
    { name: "deadline", type: "uint256" },
    { name: "legs", type: "Leg[]" },
  ],
  Leg: [
    { name: "chainId", type: "uint256" },
    { name: "to", type: "address" },
    { name: "value", type: "uint256" },
    { name: "method", type: "string" },
    { name: "data", type: "bytes" },
  ],
} as const;

/** A call that the owner's bundle account is to make. The wallet can show its method only if it has an `abi`. */
export type WalletCall = { rollup: string; to: Address; value?: bigint } & (
  | { abi: Abi | readonly unknown[]; functionName: string; args?: readonly unknown[] }
  | { data?: Hex }
);

/** What the owner signs. Numbers are hex quantities, so it is plain JSON. */
export interface WalletBundle {
  owner: Address;
  relayer: Address;
  nonce: Hex;
  /** The last block timestamp, in seconds, at which the bundle can run. */
  deadline: Hex;
  legs: { chainId: Hex; to: Address; value: Hex; method: string; data: Hex }[];
}

export interface WalletBundleOptions {
  /** The account that will send the bundle. Nobody else can, even after an abort. */
  relayer: Address;
  /** The last block timestamp, in seconds. The default is five minutes from now. */
  deadline?: bigint;
  /**
   * By default, the owner's bundles on the same set of chains get the same nonce until one has run or is cancelled, so a
   * retry replaces an attempt that has not run. Pass that attempt's nonce if it may have run, or 32 random bytes for a
   * bundle that is independent of all others.
   */
  nonce?: Hex;
}

/** What the owner gives to a relayer. */
export interface SignedWalletBundle {
  bundle: WalletBundle;
  /** One for each leg. They differ only for a contract wallet whose signatures name a chain. */
  signatures: Hex[];
}

/** The part of a viem wallet client that signing needs, so that any version of viem or wagmi fits. */
export interface Wallet {
  account?: { address: Address };
  signTypedData(typedData: any): Promise<Hex>;
}

/**
 * A client of the contract that runs wallet bundles, which has the same address on each of its rollups.
 *
 * The methods throw a MalformedError for an invalid field, and if a rollup lacks this network's contract at that address.
 * The contract of release 0.8.0 and before serves only for `getAccount`, and for the owner's own transactions.
 */
export class WalletBundles {
  constructor(
    readonly client: Client,
    readonly address: Address,
  ) {
    checkAddress(address, "address");
  }

  /** Returns the address of the owner's bundle account, which she can fund or approve before its first use. */
  async getAccount(rollup: string, owner: Address): Promise<Address> {
    await this.#checkDeployment([getEvmRollup(this.client.genesis, rollup, "rollup", true)]);
    const method = { abi: walletBundlesAbi, functionName: "getAccount" } as const;
    const data = await this.#call(rollup, encodeFunctionData({ ...method, args: [owner] }));
    return decodeFunctionResult({ ...method, data });
  }

  /** Returns an unsigned bundle, or throws a MalformedError if it is too large to relay. */
  async prepare(owner: Address, calls: readonly WalletCall[], options: WalletBundleOptions): Promise<WalletBundle> {
    checkAddress(options?.relayer, "options.relayer");
    checkFields(options, "options", ["relayer", "deadline", "nonce"]);
    checkLength(calls, "calls");
    const legs = calls.map((call, index) => this.#makeLeg(call, `calls[${index}]`));
    const deadline = options.deadline ?? (await getTimestamp(this.client, calls)) + VALID_SECONDS;
    check(typeof deadline === "bigint", "options.deadline", "a timestamp in seconds, as a bigint");
    checkSeconds(deadline, "options.deadline");
    const bundle = { owner, relayer: options.relayer, nonce: options.nonce ?? zeroHash, deadline: toHex(deadline), legs };
    const rollups = await this.#checkBundle(bundle);
    checkSize(bundle);
    return { ...bundle, nonce: options.nonce ?? (await this.#fetchNextNonce(owner, rollups)) };
  }

  /** Returns the owner's next nonce in the series that belongs to this set of chains. */
  async #fetchNextNonce(owner: Address, rollups: Rollup[]): Promise<Hex> {
    const chains = [...new Set(rollups)].sort((first, second) => Number(first.evmChainId - second.evmChainId));
    const chainIds = encodePacked(["uint256[]"], [chains.map(({ evmChainId }) => evmChainId)]);
    const method = { abi: walletBundlesAbi, functionName: "getNextNonce" } as const;
    const request = encodeFunctionData({ ...method, args: [owner, slice(keccak256(chainIds), 0, SERIES_BYTES)] });
    const results = await Promise.all(chains.map(({ name }) => this.#call(name, request)));
    const nonces = results.map((data) => decodeFunctionResult({ ...method, data }));
    // Only one of the chains knows of a cancellation.
    return nonces.reduce((highest, nonce) => (BigInt(nonce) > BigInt(highest) ? nonce : highest));
  }

  /** Returns the argument of viem's `signTypedData`. Its domain has no chain id, so the wallet can be on any chain. */
  makeTypedData(bundle: WalletBundle) {
    const salt = this.client.genesis.networkId;
    const domain = { name: "WalletBundles", version: VERSION, verifyingContract: this.address, salt };
    return { domain, types: TYPES, primaryType: "Bundle" as const, message: toStruct(bundle) };
  }

  /** Prepares a bundle, and asks the wallet for one signature. */
  async sign(wallet: Wallet, calls: readonly WalletCall[], options: WalletBundleOptions): Promise<SignedWalletBundle> {
    check(wallet?.account, "wallet", "a viem wallet client with an `account`, as wagmi's getWalletClient returns it");
    const bundle = await this.prepare(wallet.account.address, calls, options);
    const signature = await wallet.signTypedData(this.makeTypedData(bundle));
    return { bundle, signatures: bundle.legs.map(() => signature) };
  }

  /**
   * Simulates and sends a bundle, which may come from anybody. Relaying it again is safe, because it runs at most once.
   *
   * The local `account` is the bundle's relayer. It pays for the gas on each chain, and `payer` for the wrapper if the
   * bundle needs one. The result and the errors are those of `Client.sendBundle`.
   */
  async relay(
    signed: SignedWalletBundle,
    account: EvmLeg["account"],
    options: Pick<SendOptions, "payer" | "timeoutMs"> = {},
  ): Promise<BundleOutcome> {
    checkFields(signed, "signed", ["bundle", "signatures"]);
    checkFields(options, "options", ["payer", "timeoutMs"]);
    const { bundle, signatures } = signed;
    const rollups = await this.#checkBundle(bundle);
    const isRelayer = account?.address?.toLowerCase() === bundle.relayer.toLowerCase();
    check(isRelayer, "account", `that of the bundle's relayer, ${bundle.relayer}`);
    check(Array.isArray(signatures) && signatures.length === rollups.length, "signatures", "a list with one for each leg");
    const transactions = rollups.map(({ name }, index) => {
      checkBytes(signatures[index], `signatures[${index}]`);
      const data = encodeLeg(bundle, index, signatures[index]!);
      return { rollup: name, account, to: this.address, data };
    });
    const needsWrapper = rollups.some(({ kind }) => kind !== "embedded");
    return this.client.sendBundle(transactions, { ...options, payer: needsWrapper ? options.payer : undefined });
  }

  /**
   * Returns what the chains report about a bundle.
   *
   * An unused bundle can still run until its deadline. A replaced one cannot, because another has used its nonce.
   */
  async getStatus(bundle: WalletBundle): Promise<(typeof STATUSES)[number]> {
    const rollups = await this.#checkBundle(bundle);
    const data = encodeFunctionData({ abi: walletBundlesAbi, functionName: "getStatus", args: [toHashedStruct(bundle)] });
    for (const { name } of new Set(rollups)) {
      const status = STATUSES[Number(await this.#call(name, data))];
      check(status, "address", "that of a contract whose getStatus returns a known status");
      if (status !== "unused") return status;
    }
    return "unused";
  }

  #makeLeg(call: WalletCall, path: string): WalletBundle["legs"][number] {
    checkFields(call, path, ["rollup", "to", "value", "abi", "functionName", "args", "data"]);
    const { rollup, to, value = 0n, ...input } = call;
    check(typeof value === "bigint", `${path}.value`, "a bigint");
    const { evmChainId } = getEvmRollup(this.client.genesis, rollup, `${path}.rollup`, true);
    const target = { chainId: toHex(evmChainId), to, value: toHex(value) };
    if (!("abi" in input)) {
      check(!("functionName" in input || "args" in input), `${path}.abi`, "given together with functionName and args");
      return { ...target, method: "", data: input.data ?? "0x" };
    }
    check(!("data" in input), `${path}.data`, "omitted, because the call has an abi");
    const { abi, functionName, args = [] } = input;
    const item = getAbiItem({ abi: abi as Abi, name: functionName, args });
    check(item?.type === "function", `${path}.functionName`, "the name of a function in the abi");
    return { ...target, method: toFunctionSignature(item), data: encodeAbiParameters(item.inputs, args) };
  }

  /** Checks the fields of a bundle and the contract on its chains, and returns the rollup of each leg. */
  async #checkBundle(bundle: WalletBundle): Promise<Rollup[]> {
    checkFields(bundle, "bundle", ["owner", "relayer", "nonce", "deadline", "legs"]);
    checkAddress(bundle.owner, "bundle.owner");
    checkAddress(bundle.relayer, "bundle.relayer");
    checkBytes(bundle.nonce, "bundle.nonce");
    check(size(bundle.nonce) === 32, "bundle.nonce", "32 bytes long");
    checkQuantity(bundle.deadline, "bundle.deadline");
    checkLength(bundle.legs, "bundle.legs");
    const rollups = bundle.legs.map((leg, index) => {
      const path = `bundle.legs[${index}]`;
      checkFields(leg, path, ["chainId", "to", "value", "method", "data"]);
      checkQuantity(leg.chainId, `${path}.chainId`);
      checkAddress(leg.to, `${path}.to`);
      checkQuantity(leg.value, `${path}.value`);
      check(typeof leg.method === "string", `${path}.method`, "a string");
      checkBytes(leg.data, `${path}.data`);
      const rollup = this.client.genesis.rollups.find(({ evmChainId }) => evmChainId === BigInt(leg.chainId));
      check(rollup?.evmChainId, `${path}.chainId`, "the chain id of an Ethereum rollup of this network");
      return rollup;
    });
    await this.#checkDeployment(rollups);
    await this.#checkVersion(rollups[0]!);
    return rollups;
  }

  /** Refuses a contract that expects another message. */
  async #checkVersion({ name }: Rollup): Promise<void> {
    const method = { abi: walletBundlesAbi, functionName: "version" } as const;
    const data = await this.#callUnlessReverted(name, encodeFunctionData(method));
    const remedy = "deploy the current one, and let owners move their assets to it with execute";
    const expected = `that of this release's WalletBundles; ${remedy}`;
    check(data && decodeFunctionResult({ ...method, data }) === VERSION, "address", expected);
  }

  /** Refuses an address without code, whose calls would succeed, and the contract of another network. */
  async #checkDeployment(rollups: Rollup[]): Promise<void> {
    const data = encodeFunctionData({ abi: walletBundlesAbi, functionName: "networkId" });
    for (const { name } of new Set(rollups)) {
      const networkId = await this.#callUnlessReverted(name, data);
      const expected = `that of this network's WalletBundles on ${name}; check it, or deploy the contract there`;
      check(networkId === this.client.genesis.networkId, "address", expected);
    }
  }

  #callUnlessReverted(rollup: string, data: Hex): Promise<Hex | null> {
    return this.#call(rollup, data).catch((error) => {
      if (error instanceof RpcError && error.code === EXECUTION_REVERTED) return null;
      throw error;
    });
  }

  #call(rollup: string, data: Hex): Promise<Hex> {
    return this.client.requestChain(rollup, "eth_call", { to: this.address, data }, "latest");
  }
}

/** Converts the quantities of a bundle to bigints, which wallets show as decimal numbers. */
function toStruct(bundle: WalletBundle) {
  const legs = bundle.legs.map((leg) => ({ ...leg, chainId: BigInt(leg.chainId), value: BigInt(leg.value) }));
  return { ...bundle, deadline: BigInt(bundle.deadline), legs };
}

/** Returns a bundle as the contract takes it, with the hashes of each leg's method and data. */
function toHashedStruct(bundle: WalletBundle) {
  const struct = toStruct(bundle);
  const legs = struct.legs.map((leg) => {
    return { ...leg, methodHash: keccak256(stringToBytes(leg.method)), dataHash: keccak256(leg.data) };
  });
  return { ...struct, legs };
}

/** Returns the calldata with which a relayer runs one leg. */
function encodeLeg(bundle: WalletBundle, index: number, signature: Hex): Hex {
  const { method, data } = bundle.legs[index]!;
  const args = [toHashedStruct(bundle), BigInt(index), method, data, signature] as const;
  return encodeFunctionData({ abi: walletBundlesAbi, functionName: "runLeg", args });
}

/** Returns how many messages the contract sends between legs on these chains, as its `_needsMessage` decides. */
function countMessages(chainIds: Hex[]): number {
  let count = 0;
  for (let later = 1; later < chainIds.length; later++) {
    for (let earlier = 0; earlier < later; earlier++) {
      const between = chainIds.slice(earlier + 1, later);
      if (!between.includes(chainIds[earlier]!) && !between.includes(chainIds[later]!)) count++;
    }
  }
  return count;
}

/** Refuses a bundle if relaying it with a key's signature needs too many messages or bytes. */
function checkSize(bundle: WalletBundle): void {
  const messages = countMessages(bundle.legs.map((leg) => leg.chainId));
  const remedy = "use fewer chains or calls, or group them by chain";
  check(messages <= MAX_MESSAGES, "calls", `linked by at most ${MAX_MESSAGES} messages, not ${messages}; ${remedy}`);
  const signature = toHex(new Uint8Array(SIGNATURE_BYTES));
  let bytes = WRAPPER_BYTES + messages * MESSAGE_BYTES;
  for (const index of bundle.legs.keys()) bytes += LEG_BYTES + size(encodeLeg(bundle, index, signature));
  check(bytes <= MAX_ITEM_BYTES, "calls", `at most ${MAX_ITEM_BYTES} bytes when relayed, not ${bytes}; use fewer calls or less data`);
}

function checkLength(list: unknown, path: string): void {
  check(Array.isArray(list) && list.length >= 1 && list.length <= MAX_LEGS, path, `a list of 1..${MAX_LEGS} elements`);
}

function checkAddress(value: unknown, path: string): void {
  check(typeof value === "string" && value.startsWith("0x"), path, "an address that starts with 0x");
  removeChecksum(value, ETHEREUM_ADDRESS_BYTES, path);
}

function checkQuantity(value: unknown, path: string): void {
  check(typeof value === "string" && /^0x[\da-fA-F]{1,64}$/.test(value), path, 'a hex quantity such as "0x1a"');
}

function checkBytes(value: unknown, path: string): void {
  check(typeof value === "string" && /^0x([\da-fA-F]{2})*$/.test(value), path, "0x followed by pairs of hex digits");
}
