/** Follows committee changes and decides whose certificates to believe (specs/light-client.md). */
import { checkHandover, epochChange, verifyCommitment, verifyL1Certificate } from "./certificates.js";
import { hashCommitment } from "./commitment.js";
import type { Certificate } from "./certificates.js";
import type { Commitment } from "./commitment.js";
import * as c from "./codec.js";
import { ensure, ForkError, TrustExpiredError, UnknownEpochError, otherGenesis } from "./errors.js";
import { listForkEvidence } from "./forks.js";
import type { Genesis, Member } from "./genesis.js";

const DEVELOPMENT_TIME_MS = 1_767_225_600_000n;
const MAX_EPOCHS = 2048n;
const MAX_CERTIFICATES = 1024;
const DEFAULT_MAX_AGE_MS = 120_000;

export interface LightClientOptions {
  /** A recent starting point, `EPOCH:0xDIGEST`, as `sequencer proof sync` or `LightClient.trust` gives it. */
  trust?: string;
  /** Whether signatures stop counting after the trusting period. The default is true. */
  isExpiring?: boolean;
  /** Returns the Unix time in milliseconds. */
  now?: () => number;
}

export class LightClient {
  #ends = new Map<bigint, { closing: Commitment; next: Member[] }>();
  #certificates = new Map<string, Certificate>();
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
    const match = /^(\d{1,19}):(0x[0-9a-f]{64})$/.exec(trust.toLowerCase());
    c.check(match, "trust", "of the form EPOCH:0xDIGEST");
    [this.#epoch, this.#trustedDigest] = [BigInt(match[1]!), match[2]];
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

  /** Returns the committee of an epoch, or throws an UnknownEpochError. */
  getMembers(epoch: bigint): Member[] {
    const { firstEpoch } = this.genesis;
    ensure(epoch >= firstEpoch, `epoch ${epoch} precedes the last upgrade; use the genesis of that time`);
    const listed = epoch === firstEpoch ? this.genesis.members : this.genesis.nextMembers;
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
    verifyCommitment(this.genesis.genesisHash, members, signed, certificate);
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
    const { epochMs, unbondingMs } = this.genesis.parameters;
    const earliestMs = this.genesis.timeMs + (epoch - this.genesis.firstEpoch) * BigInt(epochMs);
    const startMs = this.#ends.get(epoch - 1n)?.closing.timeMs ?? earliestMs;
    const endMs = this.#ends.get(epoch)?.closing.timeMs ?? startMs + BigInt(epochMs);
    return BigInt(this.#now()) >= endMs + (BigInt(unbondingMs) * 2n) / 3n;
  }
}
