/** Follows committee changes and decides whose certificates to believe (specs/light-client.md). */
import { hexToBytes, type Hex } from "viem";
import * as c from "./codec.js";
import { hash, protocolSigningBytes, verifySignature } from "./crypto.js";
import { ensure, TrustExpiredError, UnknownEpochError } from "./errors.js";
import { committeeMember, hashCommittee, type Genesis, type Member } from "./genesis.js";

const COMMITMENT_SIGNATURE = 6;
const DEVELOPMENT_TIME_MS = 1_767_225_600_000n;
const MAX_EPOCHS = 2048n;

export const commitment = c.struct({
  chainId: c.digest,
  epoch: c.u64,
  height: c.u64,
  blockDigest: c.digest,
  timeMs: c.u64,
  parent: c.digest,
  validatorsHash: c.digest,
  batchRoot: c.digest,
  pendingRoot: c.digest,
  outcomeRoot: c.digest,
  execRoot: c.digest,
  nextValidatorsHash: c.digest,
  claimsRoot: c.digest,
});
export type Commitment = c.Decoded<typeof commitment>;

const signerBitmap = c.refine(
  c.bytes(0, 16),
  (bitmap) => !bitmap.endsWith("00"),
  "a bitmap that does not end with a zero byte",
);

export const commitmentCertificate = c.struct({
  epoch: c.u64,
  height: c.u64,
  digest: c.digest,
  signerBitmap,
  signatures: c.list(c.signature, 128),
});
type Certificate = c.Decoded<typeof commitmentCertificate>;

const bridge = c.struct({ etherRoot: c.digest, etherTotal: c.u64, inboxCount: c.u64, inboxHash: c.digest });
const epochChange = c.struct({
  commitment,
  certificate: commitmentCertificate,
  nextValidators: c.list(committeeMember, 128, 1),
  // Only the L1 contract relies on these signatures.
  l1Certificate: c.nullable(c.struct({ bridge, signerBitmap, signatures: c.list(c.bytes(65), 128) })),
});

export const hashCommitment = (value: Commitment) => hash("COMMITMENT", c.serialize(commitment, value));

/** Returns the indices of the signers. Throws a VerificationError unless a quorum of this epoch's members signed. */
export function verifyCertificate(chainId: Hex, epoch: bigint, members: Member[], certificate: Certificate): number[] {
  const { height, digest, signatures } = certificate;
  ensure(certificate.epoch === epoch, "the certificate is from another epoch");
  const bitmap = hexToBytes(certificate.signerBitmap);
  const indices = [...Array(8 * bitmap.length).keys()].filter((i) => (bitmap[i >> 3]! >> (i & 7)) & 1);
  const signers = indices.flatMap((i) => members[i] ?? []);
  ensure(signers.length === indices.length, "the certificate names an unknown signer");
  ensure(signers.length === signatures.length, "the certificate does not have one signature per signer");
  const sum = (list: Member[]) => list.reduce((total, { power }) => total + power, 0n);
  ensure(sum(signers) >= sum(members) - (sum(members) - 1n) / 3n, "the signers are not a quorum");
  const message = protocolSigningBytes(chainId, epoch, COMMITMENT_SIGNATURE, height, digest);
  signers.forEach(({ name, publicKey }, i) => {
    ensure(verifySignature(publicKey, message, signatures[i]!), `the signature of ${name} is invalid`);
  });
  return indices;
}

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
  #epoch = 0n;
  #trustedDigest?: string;
  #newestTimeMs = 0n;
  readonly #isExpiring: boolean;
  readonly #now: () => number;

  constructor(
    public genesis: Genesis,
    { trust, isExpiring = true, now = Date.now }: LightClientOptions = {},
  ) {
    [this.#isExpiring, this.#now] = [isExpiring && genesis.timeMs > DEVELOPMENT_TIME_MS, now];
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
    const { commitment: closing, certificate, nextValidators } = c.deserialize(epochChange, data, "change");
    if (closing.epoch < this.#epoch) return;
    ensure(closing.epoch === this.#epoch, `expected the end of epoch ${this.#epoch}`);
    if (this.#trustedDigest === undefined) this.accept(closing, certificate);
    else ensure(hashCommitment(closing) === this.#trustedDigest, "the epoch change is not the trusted one");
    ensure(closing.chainId === this.genesis.chainId, "the epoch change is from another network");
    ensure(BigInt(closing.claimsRoot) !== 0n, "the commitment does not close its epoch");
    const isNamed = hashCommittee(closing.epoch + 1n, nextValidators) === closing.nextValidatorsHash;
    ensure(isNamed, "the commitment names other next validators");
    this.#ends.set(this.#epoch, { closing, next: nextValidators });
    this.#ends.delete(this.#epoch - MAX_EPOCHS);
    [this.#epoch, this.#trustedDigest] = [this.#epoch + 1n, undefined];
  }

  /** Throws a VerificationError or TrustExpiredError unless a committee that is still trusted has certified `signed`. */
  accept(signed: Commitment, certificate: Certificate): void {
    const { epoch, height } = signed;
    const [start, end] = [this.#ends.get(epoch - 1n), this.#ends.get(epoch)];
    const members = epoch < 2n ? this.genesis.members : start?.next;
    if (!members || this.#trustedDigest !== undefined) throw new UnknownEpochError(epoch);
    ensure(signed.chainId === this.genesis.chainId, "the proof is from another network");
    ensure(signed.validatorsHash === hashCommittee(epoch, members), "the proof is from another committee");
    const isNamed = certificate.height === height && certificate.digest === hashCommitment(signed);
    ensure(isNamed, "the commitments do not lead to the certificate");
    verifyCertificate(this.genesis.chainId, epoch, members, certificate);
    const isInEpoch = height > (start?.closing.height ?? -1n) && height <= (end?.closing.height ?? height);
    ensure(isInEpoch, `height ${height} is not in epoch ${epoch}`);
    if (this.#isExpired(epoch)) this.checkTrust();
    ensure(!this.#isExpired(epoch), `the committee of epoch ${epoch} may have withdrawn its stake`);
    if (signed.timeMs > this.#newestTimeMs) this.#newestTimeMs = signed.timeMs;
  }

  /** Throws a TrustExpiredError if the client needs a newer starting point. */
  checkTrust(): void {
    if (this.#trustedDigest === undefined && this.#isExpired(this.#epoch)) throw new TrustExpiredError(this.#epoch);
  }

  /** Throws a VerificationError if a block of this time is too old for its state to count as current. */
  checkCurrent(timeMs: bigint, maxAgeMs: number): void {
    const clock = this.genesis.timeMs > DEVELOPMENT_TIME_MS ? this.#now() : 0;
    const ageMs = Math.max(clock, Number(this.#newestTimeMs)) - Number(timeMs);
    ensure(ageMs <= maxAgeMs, `the value is ${Math.round(ageMs / 1000)} s old and may have changed since`);
  }

  #isExpired(epoch: bigint): boolean {
    if (!this.#isExpiring) return false;
    const { epochMs, unbondingMs } = this.genesis.parameters;
    const startMs = this.#ends.get(epoch - 1n)?.closing.timeMs ?? this.genesis.timeMs + epoch * BigInt(epochMs);
    const endMs = this.#ends.get(epoch)?.closing.timeMs ?? startMs + BigInt(epochMs);
    return BigInt(this.#now()) >= endMs + (BigInt(unbondingMs) * 2n) / 3n;
  }
}
