/** Verifies receipts and state proofs offline, against the genesis alone (specs/objects.md, "Proof files"). */
import { hexToBytes, type Hex } from "viem";
import * as c from "./codec.js";
import { hash, protocolSigningBytes, verifySignature } from "./crypto.js";
import { ensure } from "./errors.js";
import { getNamespace, type Genesis } from "./genesis.js";
import { ItemKind, type ItemIdentity } from "./item.js";
import { merklePath, openTreeProof, rootFromPath, treeProof } from "./merkle.js";

const MAX_PROOF_FILE_BYTES = 4 * 1024 * 1024;
const COMMITMENT_SIGNATURE = 6;
const KINDS_WITH_LEGS: number[] = [ItemKind.BUNDLE, ItemKind.DELIVER, ItemKind.EVM_BUNDLE];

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
type Commitment = c.Decoded<typeof commitment>;

export const commitmentCertificate = c.struct({
  epoch: c.u64,
  height: c.u64,
  digest: c.digest,
  signerBitmap: c.refine(
    c.bytes(0, 16),
    (bitmap) => !bitmap.endsWith("00"),
    "a bitmap that does not end with a zero byte",
  ),
  signatures: c.list(c.signature, 128),
});

const chain = c.struct({ commitments: c.list(commitment, 4096, 1), certificate: commitmentCertificate });
const position = c.struct({ namespace: c.u32, leafPath: merklePath, entryPath: merklePath });
export const outcomeLeaf = c.refine(
  c.struct({ id: c.digest, status: c.enumeration({ committed: 1, aborted: 2 }), reason: c.text(640) }),
  ({ status, reason }) => status === "aborted" || reason === "",
  "without a reason if it is a commit",
);
const envelopeLeaf = c.struct({ kind: c.u8, id: c.digest });
const legLeaf = c.struct({ id: c.digest, index: c.u8, count: c.u8, digest: c.digest });
const namespaceEntry = c.struct({ namespace: c.u32, count: c.u64, root: c.digest });
const executionEntry = c.struct({
  namespace: c.u32,
  resolvedHeight: c.u64,
  stateRoot: c.digest,
  receiptRoot: c.digest,
  outboxRoot: c.digest,
});

const receiptFile = c.struct({
  format: c.literal("ssq-receipt-2"),
  chain,
  decidedAfter: c.uint(256),
  kind: c.u8,
  outcome: outcomeLeaf,
  outcomePath: merklePath,
  envelope: position,
  legs: c.list(c.struct({ digest: c.digest, position }), 16),
});

const stateFile = c.struct({
  format: c.literal("ssq-state-1"),
  chain,
  keyProof: c.struct({
    namespace: c.u32,
    key: c.stateKey,
    value: c.nullable(c.stateValue),
    treeProof,
    resolvedHeight: c.u64,
    receiptRoot: c.digest,
    outboxRoot: c.digest,
    execPath: merklePath,
  }),
});

/** The proven outcome of an item. */
export interface Receipt {
  id: Hex;
  kind: number;
  status: "committed" | "aborted";
  /** Empty for a commit. For an abort, a text such as `NO:beta:TOO_LOW@legs[1].conditions[0]`. */
  reason: string;
  /** The block that ordered the item, and the item's index in it. */
  height: bigint;
  index: number;
  decidedHeight: bigint;
  certifiedHeight: bigint;
  /** Each leg's rollup id, digest and index among that rollup's legs in the block. */
  legs: { rollup: number; digest: Hex; position: number }[];
  /** The proof file, which anyone who has the genesis can verify. */
  proof: Uint8Array;
}

/** The proven value of a key at a height. For an external rollup, this is the state that its executors last certified. */
export interface ProvenState {
  namespace: number;
  key: string;
  /** Null if the key is absent. */
  value: c.StateValue | null;
  height: bigint;
  resolvedHeight: bigint;
  certifiedHeight: bigint;
  proof: Uint8Array;
}

function decodeFile<T>(codec: c.Codec<T>, proof: Uint8Array): T {
  c.check(proof.length <= MAX_PROOF_FILE_BYTES, "proof", "at most 4 MiB");
  return c.deserialize(codec, proof, "proof");
}

/** Returns the indices of the signers. Throws a VerificationError unless a quorum of the genesis validators signed. */
export function verifyCertificate(genesis: Genesis, certificate: c.Decoded<typeof commitmentCertificate>): number[] {
  const { epoch, height, digest, signatures } = certificate;
  ensure(epoch === 0n, "the certificate is from another epoch");
  const bitmap = hexToBytes(certificate.signerBitmap);
  const indices = [...Array(8 * bitmap.length).keys()].filter((i) => (bitmap[i >> 3]! >> (i & 7)) & 1);
  const signers = indices.flatMap((i) => genesis.validators[i] ?? []);
  ensure(signers.length === indices.length, "the certificate names an unknown signer");
  ensure(signers.length === signatures.length, "the certificate does not have one signature per signer");
  ensure(signers.reduce((sum, { power }) => sum + power, 0n) >= genesis.quorumPower, "the signers are not a quorum");
  const message = protocolSigningBytes(genesis.chainId, epoch, COMMITMENT_SIGNATURE, height, digest);
  signers.forEach(({ name, publicKey }, i) => {
    ensure(verifySignature(publicKey, message, signatures[i]!), `the signature of ${name} is invalid`);
  });
  return indices;
}

/** Verifies a chain of commitments and returns the first. */
function verifyChain(genesis: Genesis, { commitments, certificate }: c.Decoded<typeof chain>): Commitment {
  // Walking back from the certificate checks its link to the last commitment like any other.
  let { height, digest } = certificate;
  for (const entry of [...commitments].reverse()) {
    ensure(entry.chainId === genesis.chainId, "the proof is from another network");
    ensure(
      entry.epoch === 0n && entry.validatorsHash === genesis.validatorsHash,
      "the proof is from another committee",
    );
    const isLinked = entry.height === height && hash("COMMITMENT", c.serialize(commitment, entry)) === digest;
    ensure(isLinked, "the commitments do not lead to the certificate");
    [height, digest] = [height - 1n, entry.parent];
  }
  verifyCertificate(genesis, certificate);
  return commitments[0]!;
}

function batchRootOf(leaf: Uint8Array, { namespace, leafPath, entryPath }: c.Decoded<typeof position>): Hex {
  const entry = { namespace, count: leafPath.count, root: rootFromPath(leaf, leafPath) };
  return rootFromPath(c.serialize(namespaceEntry, entry), entryPath);
}

/** Verifies a receipt of any item. The caller has to compare the result with its request, as `verifyReceipt` does. */
export function openReceipt(genesis: Genesis, proof: Uint8Array): Receipt {
  const { chain, decidedAfter, kind, outcome, outcomePath, envelope, legs } = decodeFile(receiptFile, proof);
  const { height, batchRoot } = verifyChain(genesis, chain);
  const { id } = outcome;

  const isOrdered =
    envelope.namespace === 0 && batchRootOf(c.serialize(envelopeLeaf, { kind, id }), envelope) === batchRoot;
  ensure(isOrdered, "the item is not in the block");
  ensure(KINDS_WITH_LEGS.includes(kind) === legs.length > 0, "the number of legs does not suit the item's kind");
  legs.forEach(({ digest, position }, index) => {
    const leaf = c.serialize(legLeaf, { id, index, count: legs.length, digest });
    ensure(position.namespace !== 0 && batchRootOf(leaf, position) === batchRoot, `leg ${index} is not in the block`);
  });

  const decision = chain.commitments[decidedAfter];
  const outcomeRoot = rootFromPath(c.serialize(outcomeLeaf, outcome), outcomePath);
  ensure(decision && decision.outcomeRoot === outcomeRoot, "the outcome is not in the commitment");
  return {
    ...outcome,
    kind,
    height,
    index: Number(envelope.leafPath.index),
    decidedHeight: decision.height,
    certifiedHeight: chain.certificate.height,
    legs: legs.map(({ digest, position }) => ({
      rollup: position.namespace,
      digest,
      position: Number(position.leafPath.index),
    })),
    proof,
  };
}

/**
 * Verifies that `proof` is the receipt of `bundle`, and returns the outcome, which may be an abort.
 *
 * Throws a MalformedError if the file cannot be decoded, and a VerificationError if it is false or for another bundle.
 */
export function verifyReceipt(genesis: Genesis, proof: Uint8Array, bundle: ItemIdentity): Receipt {
  const receipt = openReceipt(genesis, proof);
  ensure(receipt.id === bundle.id && receipt.kind === bundle.kind, `the receipt is for another item, ${receipt.id}`);
  const describe = ({ legs }: ItemIdentity) => legs.map(({ rollup, digest }) => `${rollup}/${digest}`).join();
  ensure(describe(receipt) === describe(bundle), "the receipt has other legs than the bundle");
  return receipt;
}

/** Verifies a state proof of any key. The caller has to compare the result with its request, as `verifyState` does. */
export function openState(genesis: Genesis, proof: Uint8Array): ProvenState {
  const { chain, keyProof } = decodeFile(stateFile, proof);
  const { height, execRoot } = verifyChain(genesis, chain);
  const { namespace, key, resolvedHeight } = keyProof;
  const { root, value } = openTreeProof(key, keyProof.treeProof);
  ensure(value === keyProof.value, "the tree proof yields another value");
  const entry = c.serialize(executionEntry, { ...keyProof, stateRoot: root });
  ensure(rootFromPath(entry, keyProof.execPath) === execRoot, "the state is not in the commitment");
  return { namespace, key, value, height, resolvedHeight, certifiedHeight: chain.certificate.height, proof };
}

/** Names a key of a rollup or of `system`. Without a height, a proof may be of any height, however old. */
export interface StateQuery {
  rollup: string;
  key: string;
  height?: bigint;
}

/** Verifies that `proof` answers `query`. Throws the same errors as `verifyReceipt`. */
export function verifyState(genesis: Genesis, proof: Uint8Array, query: StateQuery): ProvenState {
  const state = openState(genesis, proof);
  ensure(
    state.namespace === getNamespace(genesis, query.rollup) && state.key === query.key,
    "the proof is for another key",
  );
  ensure(state.height === (query.height ?? state.height), "the proof is for another height");
  return state;
}
