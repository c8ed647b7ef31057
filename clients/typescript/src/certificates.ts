/** The certificates of a committee, and epoch changes (specs/core/objects.md and E5). */
import { secp256k1 } from "@noble/curves/secp256k1.js";
import { concat, encodeAbiParameters, hexToBytes, keccak256, parseAbiParameters, slice, toHex, type Hex } from "viem";
import * as c from "./codec.js";
import { commitment, hashCommitment, isClosing, type Commitment } from "./commitment.js";
import { protocolSigningBytes, SignatureKind, verifySignature } from "./crypto.js";
import { ensure, otherGenesis } from "./errors.js";
import { hashCommittee, memberList, type Genesis, type Member } from "./genesis.js";

const CHECKPOINT = parseAbiParameters(
  "uint256, address, uint256, uint64, bytes32, bytes32, uint64, uint64, bytes32, bytes32",
);

export const signerBitmap = c.refine(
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
export type Certificate = c.Decoded<typeof commitmentCertificate>;

const bridge = c.struct({ etherRoot: c.digest, etherTotal: c.u64, inboxCount: c.u64, inboxHash: c.digest });
const l1Certificate = c.struct({ bridge, signerBitmap, signatures: c.list(c.bytes(65), 128) });
export const epochChange = c.struct({
  commitment,
  certificate: commitmentCertificate,
  nextValidators: memberList,
  l1Certificate: c.nullable(l1Certificate),
});
export type EpochChange = c.Decoded<typeof epochChange>;

/** Pairs each signer of a certificate with its signature, which is not verified yet. */
export function listSigners<T>(members: T[], signed: { signerBitmap: Hex; signatures: Hex[] }) {
  const bitmap = hexToBytes(signed.signerBitmap);
  const indices = [...Array(8 * bitmap.length).keys()].filter((i) => (bitmap[i >> 3]! >> (i & 7)) & 1);
  ensure(indices.length === signed.signatures.length, "the certificate does not have one signature per signer");
  return indices.map((index, i) => {
    const member = members[index];
    ensure(member, "the certificate names an unknown signer");
    return { ...member, index, signature: signed.signatures[i]! };
  });
}

export const sumPower = (members: { power: bigint }[]) => members.reduce((total, { power }) => total + power, 0n);
const isQuorum = (signers: Member[], members: Member[]) => 3n * sumPower(signers) > 2n * sumPower(members);

/** Returns the indices of the signers. Throws a VerificationError unless a quorum of this epoch's members signed. */
export function verifyCertificate(genesisHash: Hex, epoch: bigint, members: Member[], certificate: Certificate): number[] {
  ensure(certificate.epoch === epoch, "the certificate is from another epoch");
  const signers = listSigners(members, certificate);
  ensure(isQuorum(signers, members), "the signers are not a quorum");
  const message = protocolSigningBytes(
    genesisHash,
    epoch,
    SignatureKind.COMMITMENT,
    certificate.height,
    certificate.digest,
  );
  for (const { name, publicKey, signature } of signers)
    ensure(verifySignature(publicKey, message, signature), `the signature of ${name} is invalid`);
  return signers.map(({ index }) => index);
}

/** Throws a VerificationError unless `members` are the committee that `signed` names, and have certified it. */
export function verifyCommitment(genesisHash: Hex, members: Member[], signed: Commitment, certificate: Certificate): void {
  ensure(signed.genesisHash === genesisHash, otherGenesis("the proof"));
  ensure(signed.validatorsHash === hashCommittee(signed.epoch, members), "the proof is from another committee");
  const isNamed = certificate.height === signed.height && certificate.digest === hashCommitment(signed);
  ensure(isNamed, "the commitments do not lead to the certificate");
  verifyCertificate(genesisHash, signed.epoch, members, certificate);
}

/** Throws a VerificationError unless the commitment closes an epoch and names the next validators. */
export function checkHandover({ commitment: closing, nextValidators }: EpochChange): void {
  ensure(isClosing(closing), "the commitment does not close its epoch");
  const isNamed = hashCommittee(closing.epoch + 1n, nextValidators) === closing.nextValidatorsHash;
  ensure(isNamed, "the commitment names other next validators");
}

/** Returns the address that signed a digest, or null unless the signature has a low s and a v of 27 or 28. */
function recoverL1Signer(digest: Hex, signature: Hex): Hex | null {
  const data = hexToBytes(signature);
  const recovery = data[64]! - 27;
  if (recovery !== 0 && recovery !== 1) return null;
  try {
    const parsed = secp256k1.Signature.fromBytes(data.subarray(0, 64), "compact").addRecoveryBit(recovery);
    if (parsed.hasHighS()) return null;
    return slice(keccak256(parsed.recoverPublicKey(hexToBytes(digest)).toBytes(false).subarray(1)), 12);
  } catch {
    return null;
  }
}

/** Throws a VerificationError unless a quorum has signed the L1 checkpoint, in exactly the networks that have an L1. */
export function verifyL1Certificate({ l1 }: Genesis, members: Member[], change: EpochChange): void {
  const { commitment: closing, nextValidators, l1Certificate: checkpoint } = change;
  ensure((l1 === null) === (checkpoint === null), "exactly the networks with an L1 have L1 certificates");
  if (l1 === null || checkpoint === null) return;
  const attesters = listSigners(members, checkpoint);
  ensure(isQuorum(attesters, members), "the signers of the L1 checkpoint are not a quorum");
  const { etherRoot, etherTotal, inboxCount, inboxHash } = checkpoint.bridge;
  const next = keccak256(
    concat(nextValidators.flatMap(({ l1Address, power }) => [l1Address, toHex(power, { size: 12 })])),
  );
  const block = [closing.epoch, closing.height, hashCommitment(closing)] as const;
  const state = [etherRoot, etherTotal, inboxCount, inboxHash] as const;
  const digest = keccak256(encodeAbiParameters(CHECKPOINT, [l1.chainId, l1.contract, ...block, ...state, next]));
  for (const { name, l1Address, signature } of attesters)
    ensure(recoverL1Signer(digest, signature) === l1Address, `the L1 signature of ${name} is invalid`);
}
