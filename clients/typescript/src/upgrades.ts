/** Takes a light client through its node's epoch changes and planned upgrades (U6). */
import type { Hex } from "viem";
import { epochChange } from "./certificates.js";
import { deserialize } from "./codec.js";
import { hashCommitment } from "./commitment.js";
import { ensure, MalformedError, OutdatedGenesisError, RpcError, VerificationError } from "./errors.js";
import { checkRunnable, decodeGenesis, type Genesis } from "./genesis.js";
import type { LightClient } from "./light.js";
import { isOtherGenesis, isTransient, parseBytes, type Poller } from "./transport.js";

export type Request = <T>(method: string, params: object) => Promise<T>;

const NOT_FOUND = -32001;

/** Fetches the node's current genesis, or the one with this hash or of this epoch. */
export async function fetchGenesis(request: Request, query: { genesis_hash?: Hex; epoch?: number }) {
  let result: { genesis: Hex; is_amended: boolean; certificate?: Hex | null };
  try {
    result = await request("seq_genesis", query);
  } catch (error) {
    throw error instanceof RpcError && error.code === NOT_FOUND ? new VerificationError(error.message) : error;
  }
  const genesis = decodeGenesis(parseBytes(result.genesis, "genesis"));
  const expected = query.genesis_hash?.toLowerCase() ?? genesis.genesisHash;
  ensure(genesis.genesisHash === expected, `the node has sent the genesis ${genesis.genesisHash}, not ${expected}`);
  return { genesis, isAmended: result.is_amended, certificate: result.certificate };
}

export class UpgradeFollower {
  #isConfirmed = false;
  /** The follower for the time before the upgrade to the oldest genesis, once a proof has needed it. */
  #earlier?: UpgradeFollower;
  /** The latest change to the light client. They run in turn, so that only one downloads a genesis. */
  #syncing: Promise<unknown> = Promise.resolve();

  constructor(
    readonly light: LightClient,
    readonly request: Request,
    readonly isPinned: boolean,
  ) {}

  /**
   * Submits on the condition that the node has the client's genesis, and returns the error of that call, if any.
   *
   * After a refusal, the next submission first follows the node's upgrades, or throws an OutdatedGenesisError.
   */
  async submit(poller: Poller, method: string, params: object): Promise<unknown> {
    await this.check((name, values) => poller.call(name, values));
    const { genesisHash, networkId, protocolVersion } = this.light.genesis;
    checkRunnable(protocolVersion);
    try {
      await poller.call(method, params, genesisHash);
      return undefined;
    } catch (error) {
      if (!isOtherGenesis(error)) return error;
      this.#isConfirmed = false;
      if ((error.data as { network_id?: Hex } | undefined)?.network_id === networkId) return error;
      return new VerificationError("the node belongs to another network; use its genesis or another node");
    }
  }

  /** Runs `update`, unless the node had the client's genesis at the last comparison and has refused nothing since. */
  async check(request = this.request): Promise<void> {
    if (!this.#isConfirmed) await this.update(request);
  }

  /** Follows the upgrades that lead to the node's genesis, or throws an OutdatedGenesisError. */
  async update(request = this.request): Promise<void> {
    this.#isConfirmed = false;
    const status = await request<{ network_id: Hex; genesis_hash: Hex }>("seq_status", {});
    const { genesis_hash: target, network_id: networkId } = status;
    if (networkId !== this.light.genesis.networkId) return; // Such a node rejects all of this client's bundles.
    if (!this.light.hasGenesis(target)) await this.#inTurn(() => this.#follow(target));
    this.#isConfirmed = this.light.genesis.genesisHash === target;
  }

  /** Applies the node's epoch changes, up to the first one of an unknown genesis. */
  syncEpochs(): Promise<void> {
    return this.#inTurn(() => this.#applyChanges());
  }

  /** Returns a light client for an epoch before this one's start, whose genesis an upgrade names by its hash. */
  async goBackTo(epoch: bigint): Promise<LightClient> {
    const { firstEpoch, predecessor } = this.light.oldestGenesis;
    if (epoch >= firstEpoch) {
      await this.syncEpochs();
      return this.light;
    }
    ensure(predecessor?.isRecovery === false, `epoch ${epoch} precedes a recovery; use the genesis of that time`);
    if (!this.#earlier) {
      const { genesis } = await fetchGenesis(this.request, { genesis_hash: predecessor.commitment.genesisHash });
      this.#earlier = new UpgradeFollower(this.light.startEarlier(genesis), this.request, true);
    }
    return this.#earlier.goBackTo(epoch);
  }

  #inTurn(action: () => Promise<void>): Promise<void> {
    const result = this.#syncing.then(action);
    this.#syncing = result.catch(() => undefined);
    return result;
  }

  async #fetchChanges(): Promise<Uint8Array[]> {
    const page = await this.request<{ bytes: Hex }[]>("seq_getEpochChanges", { from: Number(this.light.nextEpoch) });
    return page.map(({ bytes }) => parseBytes(bytes, "change"));
  }

  async #applyChanges(): Promise<void> {
    let from;
    do {
      from = this.light.nextEpoch;
      for (const change of await this.#fetchChanges()) {
        if (!this.light.hasGenesis(deserialize(epochChange, change, "change").commitment.genesisHash)) return;
        this.light.apply(change);
      }
    } while (this.light.nextEpoch > from);
  }

  async #follow(target: Hex): Promise<void> {
    if (this.isPinned) {
      throw new OutdatedGenesisError(target, "the genesis is pinned; review the new one and use it, or unset pinGenesis");
    }
    try {
      if (this.light.trustedDigest !== undefined) await this.#startFromTrust();
      while (!this.light.hasGenesis(target)) {
        await this.#applyChanges();
        const { genesis, certificate } = await fetchGenesis(this.request, { epoch: Number(this.light.nextEpoch) });
        ensure(genesis.predecessor?.isRecovery === false, "only a planned upgrade can be proven");
        if (!certificate) return; // The node has only just switched.
        this.light.follow(genesis, parseBytes(certificate, "certificate"));
      }
    } catch (error) {
      const isRefusal = [VerificationError, MalformedError, RpcError].some((type) => error instanceof type);
      if (!isRefusal || isTransient(error)) throw error;
      const remedy = "use another node, or confirm that hash with the operators and connect with it";
      throw new OutdatedGenesisError(target, `the client cannot follow (${(error as Error).message}); ${remedy}`);
    }
  }

  /** Applies the trusted epoch, after fetching the genesis files that lead to it. */
  async #startFromTrust(): Promise<void> {
    const [change] = await this.#fetchChanges();
    ensure(change, "the node lacks the end of the trusted epoch");
    const { commitment } = deserialize(epochChange, change, "change");
    ensure(hashCommitment(commitment) === this.light.trustedDigest, "the epoch change is not the trusted one");
    const successors: Genesis[] = [];
    let genesisHash: Hex | undefined = commitment.genesisHash;
    while (genesisHash !== undefined && !this.light.hasGenesis(genesisHash)) {
      const genesis: Genesis = (await fetchGenesis(this.request, { genesis_hash: genesisHash })).genesis;
      successors.unshift(genesis);
      genesisHash = genesis.predecessor?.commitment.genesisHash;
    }
    this.light.startAfterUpgrades(successors, change);
  }
}
