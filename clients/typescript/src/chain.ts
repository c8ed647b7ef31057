/** What all proof files share: a certified chain of commitments, and the entries under their roots. */
import type { Hex } from "viem";
import { commitmentCertificate } from "./certificates.js";
import { commitment, hashCommitment, type Commitment } from "./commitment.js";
import * as c from "./codec.js";
import { ensure, otherGenesis } from "./errors.js";
import type { Genesis } from "./genesis.js";
import { LightClient } from "./light.js";
import { rootFromPath, type MerklePath } from "./merkle.js";

const MAX_PROOF_FILE_BYTES = 4 * 1024 * 1024;

export const chain = c.struct({ commitments: c.list(commitment, 4096, 1), certificate: commitmentCertificate });
export type Chain = c.Decoded<typeof chain>;

export const namespaceEntry = c.struct({ namespace: c.u32, count: c.u64, root: c.digest });
export const executionEntry = c.struct({
  namespace: c.u32,
  resolvedHeight: c.u64,
  stateRoot: c.digest,
  receiptRoot: c.digest,
});

/** A genesis alone can verify proofs of epochs 0 and 1. */
export type TrustRoot = Genesis | LightClient;
export const toLightClient = (root: TrustRoot) => (root instanceof LightClient ? root : new LightClient(root));
export const toGenesis = (root: TrustRoot) => (root instanceof LightClient ? root.genesis : root);

/** The block that a proof file concerns. */
export interface ProvenBlock {
  height: bigint;
  timeMs: bigint;
  /** The height of the signed commitment, which is `height` or later. */
  certifiedHeight: bigint;
  /** The epoch whose committee signed. */
  epoch: bigint;
  /** The proof file, which any light client of the network can verify. */
  proof: Uint8Array;
}

export function decodeFile<T>(codec: c.Codec<T>, proof: Uint8Array): T {
  c.check(proof.length <= MAX_PROOF_FILE_BYTES, "proof", "at most 4 MiB");
  return c.deserialize(codec, proof, "proof");
}

/** Verifies a chain of commitments and returns the first. */
export function verifyChain(light: LightClient, { commitments, certificate }: Chain): Commitment {
  const last = commitments.at(-1)!;
  commitments.slice(0, -1).forEach((entry, i) => {
    const child = commitments[i + 1]!;
    ensure(entry.genesisHash === last.genesisHash, otherGenesis("the proof"));
    const isNamed = entry.epoch === last.epoch && entry.validatorsHash === last.validatorsHash;
    ensure(isNamed || entry.epoch < last.epoch, "the proof is from another committee");
    const isLinked = child.height === entry.height + 1n && child.parent === hashCommitment(entry);
    ensure(isLinked, "the commitments do not lead to the certificate");
  });
  light.accept(last, certificate);
  return commitments[0]!;
}

/** Decodes a file and verifies its chain. Returns its fields, its first commitment and the facts about that block. */
export function openFile<T extends { chain: Chain }>(codec: c.Codec<T>, root: TrustRoot, proof: Uint8Array) {
  const file = decodeFile(codec, proof);
  const first = verifyChain(toLightClient(root), file.chain);
  const { height: certifiedHeight, epoch } = file.chain.certificate;
  const block: ProvenBlock = { height: first.height, timeMs: first.timeMs, certifiedHeight, epoch, proof };
  return { file, first, block };
}

export const batchRootOf = (entry: c.Decoded<typeof namespaceEntry>, path: MerklePath): Hex =>
  rootFromPath(c.serialize(namespaceEntry, entry), path);

export const execRootOf = (entry: c.Decoded<typeof executionEntry>, path: MerklePath): Hex =>
  rootFromPath(c.serialize(executionEntry, entry), path);
