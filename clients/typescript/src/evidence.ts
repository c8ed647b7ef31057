/** Verifies evidence that a validator is faulty (X1-X7; specs/core/objects.md, "Evidence"). */
import { size, zeroHash, type Hex } from "viem";
import { decodeFile, toLightClient, type TrustRoot } from "./chain.js";
import * as c from "./codec.js";
import { hash, protocolSigningBytes, SignatureKind as Kind, verifySignature } from "./crypto.js";
import { MAX_U64 } from "./encoding.js";
import { ensure } from "./errors.js";
import { equivocationFile, EVIDENCE_FORMAT } from "./forks.js";

/** The kinds of the two signatures that X1 to X6 forbid. */
const CONFLICTS = [
  [Kind.NOTARIZE, Kind.NOTARIZE],
  [Kind.FINALIZE, Kind.FINALIZE],
  [Kind.NULLIFY, Kind.FINALIZE],
  [Kind.PROPOSAL, Kind.PROPOSAL],
  [Kind.BATCH_HEADER, Kind.BATCH_HEADER],
  [Kind.COMMITMENT, Kind.COMMITMENT],
] as const;

const blockHeader = c.struct({
  epoch: c.u64,
  view: c.u64,
  height: c.u64,
  parentView: c.u64,
  parentDigest: c.digest,
  timeMs: c.u64,
  flags: c.uint(15),
  cut: c.list(c.struct({ position: c.u64, digest: c.digest }), 128, 1),
});
const batchHeader = c.struct({
  epoch: c.u64,
  lane: c.u16,
  position: c.bigUint(1n, MAX_U64),
  parent: c.digest,
  payloadHash: c.digest,
  payloadBytes: c.u32,
  itemCount: c.uint(4096),
});
const invalidObject = (kind: number) => ({
  format: c.literal(EVIDENCE_FORMAT),
  rule: c.uint(7, 7),
  kind: c.uint(kind, kind),
});
const proposalFile = c.struct({
  ...invalidObject(Kind.PROPOSAL),
  signer: c.u16,
  header: blockHeader,
  signature: c.signature,
  parent: blockHeader,
});
const batchFile = c.struct({
  ...invalidObject(Kind.BATCH_HEADER),
  header: batchHeader,
  signature: c.signature,
  payload: c.bytes(0, 1024 * 1024),
});

type EvidenceFile = c.Decoded<typeof equivocationFile> | c.Decoded<typeof proposalFile> | c.Decoded<typeof batchFile>;
const selectCodec = (rule: unknown, kind: unknown): c.Codec<EvidenceFile> =>
  Number(rule) !== 7 ? equivocationFile : Number(kind) === Kind.PROPOSAL ? proposalFile : batchFile;
const evidenceFile: c.Codec<EvidenceFile> = {
  write: (file, path) => selectCodec(file.rule, "kind" in file && file.kind).write(file, path),
  read: (value, path) => (Array.isArray(value) ? selectCodec(value[1], value[2]) : equivocationFile).read(value, path),
};

export interface ProvenOffence {
  id: Hex;
  /** From `X1` to `X7`. */
  rule: string;
  epoch: bigint;
  /** The offender's index in the committee of that epoch. */
  signer: number;
}

/** Verifies an evidence file. Throws a MalformedError or a VerificationError unless it proves an offence. */
export function verifyEvidence(root: TrustRoot, proof: Uint8Array): ProvenOffence {
  const light = toLightClient(root);
  const file = decodeFile(evidenceFile, proof);
  const epoch = "header" in file ? file.header.epoch : file.epoch;
  const signer = "payload" in file ? file.header.lane : file.signer;
  const { genesisHash, parameters } = light.getGenesis(epoch);
  const members = light.getMembers(epoch);
  const offender = members[signer];
  ensure(offender, "the signer is not in the committee");
  const ensureSigned = (kind: number, number: bigint, { digest, signature }: { digest: Hex; signature: Hex }) => {
    const message = protocolSigningBytes(genesisHash, epoch, kind, number, digest);
    ensure(verifySignature(offender.publicKey, message, signature), `${offender.name} has not signed this`);
  };

  if ("first" in file) {
    const { first, second } = file;
    const [firstKind, secondKind] = CONFLICTS[file.rule - 1]!;
    const isConflict = firstKind === Kind.NULLIFY ? first.digest === zeroHash : first.digest < second.digest;
    ensure(isConflict, "the digests do not conflict, or are not in ascending order");
    ensureSigned(firstKind, file.number, first);
    ensureSigned(secondKind, file.number, second);
  } else if ("parent" in file) {
    const { header, parent } = file;
    ensureSigned(Kind.PROPOSAL, header.view, { ...file, digest: hash("BLOCK", c.serialize(blockHeader, header)) });
    ensure(hash("BLOCK", c.serialize(blockHeader, parent)) === header.parentDigest, "the proposal has another parent");
    ensure(
      [header, parent].every(({ cut }) => cut.length === members.length),
      "a cut lacks one tip per validator",
    );
    const isInvalid = header.cut.some((tip, lane) => {
      const advance = tip.position - parent.cut[lane]!.position;
      return advance === 0n
        ? tip.digest !== parent.cut[lane]!.digest
        : advance < 0n || advance > parameters.maxLaneAdvance;
    });
    ensure(isInvalid, "the proposal's cut is valid");
  } else {
    const { header, payload } = file;
    const digest = hash("BATCH_HEADER", c.serialize(batchHeader, header));
    ensureSigned(Kind.BATCH_HEADER, header.position, { ...file, digest });
    const isSigned = size(payload) <= parameters.maxBatchBytes && hash("BATCH_PAYLOAD", payload) === header.payloadHash;
    const isMisstated = isSigned && size(payload) !== header.payloadBytes;
    ensure(
      header.payloadBytes > parameters.maxBatchBytes ? payload === "0x" : isMisstated,
      "the batch's size is valid",
    );
  }
  return { id: hash("EVIDENCE", proof), rule: `X${file.rule}`, epoch, signer };
}
