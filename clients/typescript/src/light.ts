/** Follows committee changes and decides whose certificates to believe (specs/core/light-client.md). */
import { checkHandover, epochChange, verifyCommitment, verifyL1Certificate } from "./certificates.js";
import { commitmentCertificate, verifyCertificate } from "./certificates.js";
import { hashCommitment } from "./commitment.js";
import type { Certificate } from "./certificates.js";
import type { Commitment } from "./commitment.js";
import * as c from "./codec.js";
import { ensure, ForkError, TrustExpiredError, UnknownEpochError, otherGenesis } from "./errors.js";
import { listForkEvidence } from "./forks.js";
import type { Genesis, Member } from "./genesis.js";

const DEVELOPMENT_TIME_MS = 1_767_225_600_000n;
const MAX_EPOCHS = 2048n;
const MAX_PREDECESSORS = 32;
const MAX_CERTIFICATES = 1024;
const DEFAULT_MAX_AGE_MS = 120_000;

export interface LightClientOptions {
  /** A recent starting point, `EPOCH:0xDIGEST`, as `sequencer proof sync` or `LightClient.trust` gives it. */
  trust?: string;
  /** Whether signatures stop counting after the trusting period of open staking. The default is true. */
  isExpiring?: boolean;
  /** Returns the Unix time in milliseconds. */
  now?: () => number;
}

/** Returns the epoch and the digest of a starting point. */
export function parseTrust(trust: string): [bigint, string] {
  const match = /^(\d{1,19}):(0x[0-9a-f]{64})$/.exec(trust.toLowerCase());
  c.check(match, "trust", "of the form EPOCH:0xDIGEST");
  return [BigInt(match[1]!), match[2]!];
}

/** Returns the closing commitment of `genesis` that a planned upgrade continues, or throws a VerificationError. */
function getHalt(genesis: Genesis, { predecessor }: Genesis): Commitment {
  ensure(predecessor && !predecessor.isRecovery, "only a planned upgrade can be proven");
  ensure(predecessor.commitment.genesisHash === genesis.genesisHash, "the successor continues another genesis");
  return predecessor.commitment;
}

export class LightClient {
  #ends = new Map<bigint, { closing: Commitment; next: Member[] }>();
  #certificates = new Map<string, Certificate>();
  /** The earlier genesis files, newest first. They verify old proofs. */
  #predecessors: Genesis[] = [];
  #epoch: bigint;
  #trustedDigest?: string;
  #newestTimeMs = 0n;
  readonly #isExpiring: boolean;
  readonly #now: () => number;

  constructor(
    public genesis: Genesis,
    { trust, isExpiring = true, now = Date.now }: LightClientOptions = {},
  ) {
    [this.#isExpiring, this.#now] = [isExpiring && genesis.foundingTimeMs > DEVELOPMENT_TIME_MS, now];
    this.#epoch = genesis.firstEpoch;
    if (trust === undefined) return;
    [this.#epoch, this.#trustedDigest] = parseTrust(trust);
  }

  /** The epoch whose end `apply` expects. */
  get nextEpoch(): bigint {
    return this.#epoch;
  }

  /** The newest verified epoch change, as the `trust` option of a later client. */
  get trust(): string | undefined {
    const closing = this.#ends.get(this.#epoch - 1n)?.closing;
    return closing && `${closing.epoch}:${hashCommitment(closing)}`;
  }

  /** Accepts the `bytes` of an entry from `seq_getEpochChanges`. It ignores an epoch that it has passed. */
  apply(data: Uint8Array): void {
    const change = c.deserialize(epochChange, data, "change");
    const closing = change.commitment;
    if (closing.epoch < this.#epoch) return;
    ensure(closing.epoch === this.#epoch, `expected the end of epoch ${this.#epoch}`);
    checkHandover(change);
    if (this.#trustedDigest === undefined) {
      this.accept(closing, change.certificate);
      verifyL1Certificate(this.genesis, this.getMembers(closing.epoch), change);
    } else {
      ensure(hashCommitment(closing) === this.#trustedDigest, "the epoch change is not the trusted one");
      ensure(closing.genesisHash === this.genesis.genesisHash, otherGenesis("the epoch change"));
    }
    this.#ends.set(this.#epoch, { closing, next: change.nextValidators });
    this.#ends.delete(this.#epoch - MAX_EPOCHS);
    [this.#epoch, this.#trustedDigest] = [this.#epoch + 1n, undefined];
  }

  /** The digest of the `trust` option, until the end of that epoch has been applied. */
  get trustedDigest(): string | undefined {
    return this.#trustedDigest;
  }

  /** Continues under a planned upgrade, given all epoch changes before it and a certificate of its first epoch (U6). */
  follow(successor: Genesis, encodedCertificate: Uint8Array): void {
    const halt = getHalt(this.genesis, successor);
    const last = this.#ends.get(this.#epoch - 1n);
    ensure(last && hashCommitment(last.closing) === hashCommitment(halt), "the successor does not continue the chain");
    const certificate = c.deserialize(commitmentCertificate, encodedCertificate, "certificate");
    verifyCertificate(successor.genesisHash, this.#epoch, last.next, certificate);
    this.checkTrust(); // The old parameters decide this.
    this.#adopt(successor);
  }

  /** Applies the end of the trusted epoch, which ran under the last of these consecutive upgrades, if any (U6). */
  startAfterUpgrades(successors: Genesis[], data: Uint8Array): void {
    const { commitment } = c.deserialize(epochChange, data, "change");
    ensure(this.#trustedDigest === hashCommitment(commitment), "the epoch change is not the trusted one");
    let newest = this.genesis;
    for (const successor of successors) {
      getHalt(newest, successor);
      newest = successor;
    }
    ensure(commitment.genesisHash === newest.genesisHash, "the upgrades do not lead to the trusted epoch");
    for (const successor of successors) this.#adopt(successor);
    this.apply(data);
  }

  #adopt(successor: Genesis): void {
    this.#predecessors = [this.genesis, ...this.#predecessors].slice(0, MAX_PREDECESSORS);
    this.genesis = this.#addRollups(successor);
  }

  /** Returns another genesis of this network with the rollups that have registered, which no genesis file lists. */
  #addRollups(other: Genesis): Genesis {
    const { rollups } = this.genesis;
    return rollups.some(({ firstHeight }) => firstHeight !== undefined) ? { ...other, rollups } : other;
  }

  /** The earliest genesis under which this client can verify proofs. */
  get oldestGenesis(): Genesis {
    return this.#predecessors.at(-1) ?? this.genesis;
  }

  /** Returns a new client for the time before `oldestGenesis`, which names that predecessor by its hash (U6). */
  startEarlier(predecessor: Genesis): LightClient {
    getHalt(predecessor, this.oldestGenesis);
    return new LightClient(this.#addRollups(predecessor), { isExpiring: this.#isExpiring, now: this.#now });
  }

  /** Returns whether this is the hash of the client's genesis, or of an earlier one that it has followed. */
  hasGenesis(hash: string): boolean {
    return [this.genesis, ...this.#predecessors].some(({ genesisHash }) => genesisHash === hash);
  }

  /** Returns the genesis under which an epoch's committee signs, as far as the client knows. */
  getGenesis(epoch: bigint): Genesis {
    return [this.genesis, ...this.#predecessors].find(({ firstEpoch }) => firstEpoch <= epoch) ?? this.genesis;
  }

  /** Returns the committee of an epoch, or throws an UnknownEpochError. */
  getMembers(epoch: bigint): Member[] {
    const genesis = this.getGenesis(epoch);
    const { firstEpoch } = genesis;
    if (epoch < firstEpoch) {
      throw new UnknownEpochError(epoch, `epoch ${epoch} precedes the last upgrade; use the genesis of that time`);
    }
    const listed = epoch === firstEpoch ? genesis.members : genesis.nextMembers;
    const members = epoch < firstEpoch + 2n ? listed : this.#ends.get(epoch - 1n)?.next;
    if (!members || this.#trustedDigest !== undefined) throw new UnknownEpochError(epoch);
    return members;
  }

  /**
   * Throws a VerificationError or TrustExpiredError unless a committee that is still trusted has certified `signed`.
   * Throws a ForkError if one of the last 1,024 certificates conflicts with it.
   */
  accept(signed: Commitment, certificate: Certificate): void {
    const { epoch, height } = signed;
    const [start, end, members] = [this.#ends.get(epoch - 1n), this.#ends.get(epoch), this.getMembers(epoch)];
    verifyCommitment(this.getGenesis(epoch).genesisHash, members, signed, certificate);
    const isInEpoch = height > (start?.closing.height ?? -1n) && height <= (end?.closing.height ?? height);
    ensure(isInEpoch, `height ${height} is not in epoch ${epoch}`);
    if (this.#isExpired(epoch)) this.checkTrust();
    ensure(!this.#isExpired(epoch), `the committee of epoch ${epoch} may have withdrawn its stake`);
    const slot = `${epoch}/${height}`;
    const known = this.#certificates.get(slot) ?? certificate;
    if (known.digest !== certificate.digest) throw new ForkError(height, listForkEvidence(members, known, certificate));
    // The certificate of a trusted or old closing block is not among the remembered ones.
    const isRival = height === end?.closing.height && certificate.digest !== hashCommitment(end.closing);
    ensure(!isRival, `the certificate contradicts the end of epoch ${epoch}`);
    this.#certificates.set(slot, known);
    if (this.#certificates.size > MAX_CERTIFICATES) this.#certificates.delete(this.#certificates.keys().next().value!);
    if (signed.timeMs > this.#newestTimeMs) this.#newestTimeMs = signed.timeMs;
  }

  /** Throws a TrustExpiredError if the client needs a newer starting point. */
  checkTrust(): void {
    if (this.#trustedDigest === undefined && this.#isExpired(this.#epoch)) throw new TrustExpiredError(this.#epoch);
  }

  /** Throws a VerificationError if a block of this time is too old for its state to count as current. */
  checkCurrent(timeMs: bigint, maxAgeMs = DEFAULT_MAX_AGE_MS): void {
    const clock = this.genesis.foundingTimeMs > DEVELOPMENT_TIME_MS ? this.#now() : 0;
    const ageMs = Math.max(clock, Number(this.#newestTimeMs)) - Number(timeMs);
    ensure(ageMs <= maxAgeMs, `the value is ${Math.round(ageMs / 1000)} s old and may have changed since`);
  }

  #isExpired(epoch: bigint): boolean {
    if (!this.#isExpiring) return false;
    const genesis = this.getGenesis(epoch);
    if (genesis.allowedValidators !== null) return false; // With closed staking, trust does not rest on stake.
    const { epochMs, unbondingMs } = genesis.parameters;
    const earliestMs = genesis.timeMs + (epoch - genesis.firstEpoch) * BigInt(epochMs);
    const startMs = this.#ends.get(epoch - 1n)?.closing.timeMs ?? earliestMs;
    const endMs = this.#ends.get(epoch)?.closing.timeMs ?? startMs + BigInt(epochMs);
    return BigInt(this.#now()) >= endMs + (BigInt(unbondingMs) * 2n) / 3n;
  }
}
