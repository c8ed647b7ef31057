/** Talks to a node over JSON-RPC (specs/rpc.md) and verifies the outcomes that it reports. */
import { toHex, type Hex } from "viem";
import { buildBundle, chooseValidUntil, suggestMaxPrice } from "./builder.js";
import type { BundleRequest, LegRequest, Prices } from "./builder.js";
import type { Bundle } from "./bundle.js";
import { anyBytes } from "./codec.js";
import type { Account } from "./crypto.js";
import {
  encryptBundle,
  encryptEvmBundle,
  verifyCommittees,
  type Committee,
  type EncryptedBundle,
} from "./encryption.js";
import { DroppedError, ensure, NotFinalError, RpcError, SimulationError, TransportError } from "./errors.js";
import { DecryptionError, UnknownEpochError } from "./errors.js";
import { getEvmRollup, type EvmBundle, type EvmLeg } from "./evm.js";
import { decodeGenesis, SYSTEM, type Genesis } from "./genesis.js";
import type { ItemIdentity, SignedBundle } from "./item.js";
import { LightClient, type LightClientOptions } from "./light.js";
import { verifyReceipt, type Receipt } from "./receipts.js";
import { verifyProof, type ProofKind, type ProofRequest, type Proven } from "./requests.js";
import { amendGenesis, type ProvenState, type StateQuery } from "./state.js";
import { buildWrapper, isTransaction, readMessages } from "./wrapper.js";

const UNAVAILABLE = -32002;
const LIMIT_EXCEEDED = -32005;
const DROPPED_STATUSES = ["replaced", "expired", "evicted", "inadmissible"];
const REQUEST_TIMEOUT_MS = 15_000;
const POLL_INTERVAL_MS = 100;
const DIRECTORY_ATTEMPTS = 30;
const MAX_BACKOFF_MS = 2000;
const VALUE_KINDS: ProofKind[] = ["state", "sequence", "fee_balance"];
/** How far ahead of the local clock a node can claim block time to be without proving it. */
const MAX_UNVERIFIED_LEAD_MS = 60_000;
const EVM_VALID_SECONDS = 120n;
/** The default maximum fee as a multiple of the gas price. Congestion doubles the base fee in about 11 s (A42). */
const FEE_HEADROOM = 2n;

type Optional<T, Keys extends keyof T> = Omit<T, Keys> & Partial<Pick<T, Keys>>;

export interface EvmBundleRequest extends Optional<Omit<EvmBundle, "legs">, "validUntil"> {
  legs: EvmLegRequest[];
}
type EvmLegRequest = Optional<EvmLeg, "nonce" | "gas">;

interface AccountReport {
  height: number;
  time_ms: number;
  pending_sequences: number[];
  prices: Prices;
}

interface StatusReport {
  status: string;
  reason: string | null;
  proof: Hex | null;
}

interface Simulation {
  status: string;
  reason: string;
  legs: { gasEstimate: Hex; error?: string | null }[];
}

async function post<T>(url: string, method: string, params: object, signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)) {
  const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method, params });
  let response: { result?: T; error?: { code: number; message: string; data?: unknown } } | null;
  try {
    const headers = { "content-type": "application/json" };
    response = await (await fetch(url, { method: "POST", headers, body, signal })).json();
  } catch (cause) {
    throw new TransportError(`${method} got no response from ${url}`, { cause });
  }
  if (response?.error) throw new RpcError(response.error.code, response.error.message, response.error.data);
  if (response?.result === undefined) throw new TransportError(`${method} got no JSON-RPC response from ${url}`);
  return response.result;
}

const parseBytes = (hex: Hex, path: string) => anyBytes.write(hex, path) as Uint8Array;
const hasCode = (error: unknown, code: number): error is RpcError => error instanceof RpcError && error.code === code;
const mayHaveBeenProcessed = (error: unknown) => error instanceof TransportError || hasCode(error, UNAVAILABLE);
const isTransient = (error: unknown) => mayHaveBeenProcessed(error) || hasCode(error, LIMIT_EXCEEDED);

function suggestedDelayMs(error: unknown): number {
  if (!hasCode(error, LIMIT_EXCEEDED)) return 0;
  const data = error.data as { retry_after_ms?: number; retry_after_seconds?: number } | undefined;
  return Number(data?.retry_after_ms ?? 1000 * (data?.retry_after_seconds ?? 0)) || 0;
}

export class Client {
  /** Knows the committees against which proofs are verified. */
  readonly light: LightClient;

  /** `url` is the node's root, such as `http://127.0.0.1:8600`. */
  constructor(
    readonly url: string,
    genesis: Genesis,
    options: LightClientOptions = {},
  ) {
    this.light = new LightClient(genesis, options);
  }

  /** The genesis, with the rollups that `syncRollups` has verified. */
  get genesis(): Genesis {
    return this.light.genesis;
  }

  /** Fetches the genesis from the node. Without a `genesisHash` or `trust`, this trusts the node's genesis and history. */
  static async connect(url: string, { genesisHash, trust }: { genesisHash?: Hex; trust?: string } = {}): Promise<Client> {
    const result = await post<{ genesis: Hex; is_amended: boolean }>(url, "seq_genesis", {});
    const genesis = decodeGenesis(parseBytes(result.genesis, "genesis"));
    ensure(
      genesis.genesisHash === (genesisHash?.toLowerCase() ?? genesis.genesisHash),
      `the node has the genesis ${genesis.genesisHash}; after an upgrade, get the new hash from the operators`,
    );
    const client = new Client(url, genesis, { trust, isExpiring: (genesisHash ?? trust) !== undefined });
    if (result.is_amended) await client.syncRollups();
    return client;
  }

  /** Verifies which rollups have started since the genesis, and adds them to `genesis` (A50). */
  async syncRollups(): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      const { directory } = await this.request<{ directory: Hex }>("seq_getDirectory");
      const data = parseBytes(directory, "directory");
      const amended = amendGenesis(this.genesis, data, await this.getState({ rollup: SYSTEM, key: "directory" }));
      if (amended) {
        this.light.genesis = amended;
        return;
      }
      // A node executes a closing block before it has the certificate.
      ensure(attempt < DIRECTORY_ATTEMPTS, "the directory is not the proven one");
      await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
    }
  }

  /** Follows the committee changes that the node knows. */
  async syncEpochs(): Promise<void> {
    let from;
    do {
      from = this.light.nextEpoch;
      const page = await this.request<{ bytes: Hex }[]>("seq_getEpochChanges", { from: Number(from) });
      for (const entry of page) this.light.apply(parseBytes(entry.bytes, "change"));
    } while (this.light.nextEpoch > from);
  }

  async #verify<T>(verify: () => T): Promise<T> {
    try {
      return verify();
    } catch (error) {
      if (!(error instanceof UnknownEpochError)) throw error;
    }
    await this.syncEpochs();
    return verify();
  }

  /** Calls any method and returns its unverified result. Throws an RpcError or a TransportError. */
  request<T>(method: string, params: object = {}): Promise<T> {
    return post<T>(this.url, method, params);
  }

  /** Builds a bundle with the payer's next sequence number and the current height, unless they are given. */
  async prepareBundle(request: Optional<BundleRequest, "sequence" | "validFrom">): Promise<Bundle> {
    // Building first reports an invalid field by its own path.
    const { payer, nonceKey, legs } = buildBundle(this.genesis, { ...request, sequence: 0n, validFrom: 0n });
    const account = await this.request<AccountReport>("seq_getAccount", { address: payer });
    const { sequence = BigInt(account.pending_sequences[nonceKey]!), validFrom = BigInt(account.height) } = request;
    const { maxPrice = suggestMaxPrice(this.genesis, account.prices, legs) } = request;
    const validUntil = request.validUntil ?? chooseValidUntil(await this.#confirmBlockTime(account.time_ms));
    return buildBundle(this.genesis, { ...request, sequence, validFrom, maxPrice, validUntil });
  }

  /** Returns the block time. One far ahead of the local clock is verified, because bundles stay valid until after it. */
  async #confirmBlockTime(claimedMs: number): Promise<bigint> {
    if (claimedMs <= Date.now() + MAX_UNVERIFIED_LEAD_MS) return BigInt(claimedMs);
    return (await this.getState({ rollup: SYSTEM, key: "epoch" })).timeMs;
  }

  /**
   * Like `prepareEvmBundle` and `prepareBundle` together, for transactions on any Ethereum rollups beside other legs.
   *
   * It signs the transactions with the messages of their simulation, and returns the wrapper for `signBundle` (A36).
   */
  async prepareWrapper(request: {
    payer: Hex;
    legs: (EvmLegRequest | LegRequest)[];
    deadline?: bigint;
  }): Promise<Bundle> {
    const requests = request.legs.filter((leg) => isTransaction<EvmLegRequest>(leg)) as EvmLegRequest[];
    const { legs, validUntil: deadline } = await this.prepareEvmBundle({
      // The payer pays for a raised price, so the transactions need no tip.
      legs: requests.map((leg) => ({ ...leg, maxPriorityFeePerGas: leg.maxPriorityFeePerGas ?? 0n })),
      validUntil: request.deadline,
    });
    const txs = legs.map(({ rollup, account, to, data, value = 0n, gas }) => {
      const chainId = toHex(getEvmRollup(this.genesis, rollup, "bundle.legs", true).evmChainId);
      return { chainId, from: account.address, to, data, value: toHex(value), gas: toHex(gas) };
    });
    type Logs = Parameters<typeof readMessages>[0];
    const simulation = await this.request<{ legs: { logs: Logs }[] }>("seq_simulateRawBundle", [{ txs }]);
    const wrapped = legs.map((leg, i) => ({ ...leg, messages: readMessages(simulation.legs[i]!.logs) }));
    const merged = request.legs.map((leg) => (isTransaction<EvmLegRequest>(leg) ? wrapped.shift()! : leg));
    const { payer } = request;
    const rollups = request.legs.map(({ rollup }) => ({ rollup, access: [] }));
    const { sequence, validFrom, maxPrice } = await this.prepareBundle({ payer, legs: rollups });
    return buildWrapper(this.genesis, { payer, legs: merged, deadline, sequence, validFrom, maxPrice });
  }

  /**
   * Fills in the missing nonces, gas limits and maximum fees of an EVM bundle, and a deadline of two minutes.
   *
   * Throws a SimulationError if a gas limit is missing and the legs would abort. The simulation ignores the conditions.
   */
  async prepareEvmBundle({ legs: requests, validUntil, conditions }: EvmBundleRequest): Promise<EvmBundle> {
    const txs = requests.map(({ rollup, account, to, data, value = 0n, gas }, i) => {
      const chainId = toHex(getEvmRollup(this.genesis, rollup, `bundle.legs[${i}].rollup`, true).evmChainId);
      return {
        chainId,
        from: account.address,
        to,
        data,
        value: toHex(value),
        gas: gas === undefined ? gas : toHex(gas),
      };
    });
    // eth_estimateGas would run each leg alone, without the effects and messages of the earlier legs.
    const needsGas = requests.some(({ gas }) => gas === undefined);
    const simulation = needsGas ? await this.request<Simulation>("seq_simulateRawBundle", [{ txs }]) : null;
    if (simulation && simulation.status !== "committed") {
      throw new SimulationError(
        `${simulation.reason}: ${simulation.legs.find(({ error }) => error)?.error ?? "aborted"}`,
      );
    }

    const legs: EvmLeg[] = [];
    const nextNonces = new Map<string, number>();
    for (const [i, leg] of requests.entries()) {
      const sender = `${leg.rollup}/${leg.account.address.toLowerCase()}`;
      const endpoint = `${this.url.replace(/\/$/, "")}/evm/${leg.rollup}`;
      const count = () => post<Hex>(endpoint, "eth_getTransactionCount", [leg.account.address, "pending"]);
      const nonce = leg.nonce ?? nextNonces.get(sender) ?? Number(await count());
      nextNonces.set(sender, nonce + 1);
      const maxFeePerGas =
        leg.maxFeePerGas ??
        FEE_HEADROOM * BigInt(await post<Hex>(endpoint, "eth_gasPrice", [])) + (leg.maxPriorityFeePerGas ?? 0n);
      const maxPriorityFeePerGas =
        leg.maxPriorityFeePerGas ??
        (leg.maxFeePerGas === undefined ? BigInt(await post<Hex>(endpoint, "eth_maxPriorityFeePerGas", [])) : 0n);
      const gas = leg.gas ?? BigInt(simulation!.legs[i]!.gasEstimate);
      legs.push({ ...leg, nonce, maxFeePerGas, maxPriorityFeePerGas, gas });
    }
    // The deadline is compared with block time, and the user's clock may be wrong.
    validUntil ??=
      BigInt((await this.request<{ time_ms: number }>("seq_getBlock")).time_ms) / 1000n + EVM_VALID_SECONDS;
    return { legs, validUntil, conditions };
  }

  /** Returns the verified committees that can order a bundle which is encrypted now (H11). */
  async getRecipients(): Promise<Committee[]> {
    const { proof, validators } = await this.request<{ proof: Hex; validators: Hex }>("seq_getNextCommittee");
    return this.#verify(() =>
      verifyCommittees(this.light, parseBytes(proof, "proof"), parseBytes(validators, "validators")),
    );
  }

  /**
   * Prepares, signs and encrypts a bundle for `sendEncrypted`. The node learns only the payer.
   *
   * `noWait` defaults to true, because a plaintext that waits is public while it does.
   */
  async encryptBundle(
    request: Optional<BundleRequest, "sequence" | "validFrom">,
    accounts: Account[],
  ): Promise<EncryptedBundle> {
    const bundle = await this.prepareBundle({ ...request, noWait: request.noWait ?? true });
    return encryptBundle(this.genesis, bundle, accounts, await this.getRecipients());
  }

  /**
   * Signs and encrypts Ethereum transactions for `sendEncrypted`. `payer` pays for the encrypted bundle.
   *
   * Nothing is filled in, because a simulation would reveal the transactions. Choose a distant `validUntil`, or else a
   * node can delay the bundle until it is revealed without running.
   */
  async encryptEvmBundle(bundle: EvmBundle, payer: Account): Promise<EncryptedBundle> {
    const fields = await this.prepareBundle({ payer: payer.address, legs: [{ rollup: SYSTEM }] });
    return encryptEvmBundle(this.genesis, bundle, fields, payer, await this.getRecipients());
  }

  /**
   * Sends an encrypted bundle and returns the verified receipt of its plaintext. Each of the two waits has `timeoutMs`.
   *
   * @throws DecryptionError if the plaintext did not run, and otherwise as `sendAndWait` does.
   */
  async sendEncrypted({ signed, plaintext }: EncryptedBundle, { timeoutMs = 60_000 } = {}): Promise<Receipt> {
    const { status, reason } = await this.sendAndWait(signed, { timeoutMs });
    if (status !== "committed") throw new DecryptionError(signed.id, reason);
    return this.#wait(plaintext, null, timeoutMs);
  }

  /**
   * Sends a bundle and returns its verified receipt, whose status is `committed` or `aborted`.
   *
   * It retries while the node is overloaded or unreachable, and resends the bundle if the node has lost it. Calling it
   * again with the same bundle is safe, on any node.
   *
   * @throws RpcError if the node rejects the bundle. `data.reason` is a code from specs/objects.md.
   * @throws DroppedError if the node reports it as replaced, expired, evicted or inadmissible.
   * @throws TrustExpiredError if the client needs a newer starting point.
   * @throws NotFinalError after `timeoutMs`. The bundle may still commit.
   * @throws VerificationError or MalformedError if the node's proof is false.
   */
  async sendAndWait(bundle: SignedBundle, { timeoutMs = 60_000 } = {}): Promise<Receipt> {
    return this.#wait(bundle, bundle.item, timeoutMs);
  }

  /** Waits for the receipt of `bundle`, and sends `item`, unless it is null, whenever the node lacks it. */
  async #wait(bundle: ItemIdentity, item: Hex | null, timeoutMs: number): Promise<Receipt> {
    this.light.checkTrust();
    const deadline = performance.now() + timeoutMs;
    const remainingMs = () => Math.max(0, Math.ceil(deadline - performance.now()));
    const call = <T>(method: string, params: object) =>
      post<T>(this.url, method, params, AbortSignal.timeout(Math.min(remainingMs(), REQUEST_TIMEOUT_MS)));

    let [needsSending, mayBeInFlight, failures] = [true, false, 0];
    let lastError: unknown;
    while (remainingMs() > 0) {
      let sendError: unknown;
      try {
        if (needsSending && item !== null) {
          sendError = await call("seq_sendTransaction", { transaction: { item } }).then(
            () => undefined,
            (error: unknown) => error,
          );
          mayBeInFlight ||= sendError === undefined || mayHaveBeenProcessed(sendError);
        }
        // A node also rejects a bundle that it has already executed, so only the status tells whether a rejection is final.
        const { status, reason, proof } = await call<StatusReport>("seq_getTransactionReceipt", { id: bundle.id });
        if (proof) return await this.#verify(() => verifyReceipt(this.light, parseBytes(proof, "proof"), bundle));
        const isDropped = DROPPED_STATUSES.includes(status);
        needsSending = isDropped || status === "unknown";
        if (needsSending && sendError) throw sendError;
        if (isDropped) throw new DroppedError(bundle.id, status, reason ?? "");
        failures = 0;
      } catch (error) {
        // An earlier copy may still be ordered although the node rejects this one.
        if (!isTransient(error) && !(error === sendError && mayBeInFlight)) throw error;
        [lastError, failures] = [error, failures + 1];
      }
      const backoffMs = Math.min(POLL_INTERVAL_MS * 2 ** failures, MAX_BACKOFF_MS);
      const delayMs = Math.max(backoffMs, failures > 0 ? suggestedDelayMs(lastError) : 0);
      await new Promise((resolve) => setTimeout(resolve, Math.min(delayMs, remainingMs())));
    }
    throw new NotFinalError(bundle.id, { cause: lastError });
  }

  /** Fetches a proof of any kind and returns what it proves. Without a height, a value is at most two minutes old. */
  async getProof<Kind extends ProofKind>(request: ProofRequest<Kind>): Promise<Proven<Kind>> {
    const params = Object.entries(request).map(([name, value]) => [
      name,
      typeof value === "bigint" ? Number(value) : value,
    ]);
    const { proof } = await this.request<{ proof: Hex }>("seq_getProof", Object.fromEntries(params));
    const proven = await this.#verify(() => verifyProof<Kind>(this.light, parseBytes(proof, "proof"), request));
    const isLatestValue = VALUE_KINDS.includes(request.kind) && (request as Partial<StateQuery>).height === undefined;
    if (isLatestValue) this.light.checkCurrent((proven as ProvenState).timeMs);
    return proven;
  }

  /** Returns the verified value of a state key. Without a height, it is at most two minutes old. */
  getState({ rollup, key, height }: StateQuery): Promise<ProvenState> {
    return this.getProof({ kind: "state", rollup, key, height });
  }
}
