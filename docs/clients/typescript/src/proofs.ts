/** Verifies receipts and state proofs offline (specs/objects.md, "Proof files"). */
import { type Hex } from "viem";
import * as c from "./codec.js";
import { ensure } from "./errors.js";
import { getNamespace, type Genesis } from "./genesis.js";
import { ItemKind, type ItemIdentity } from "./item.js";
import { commitment, commitmentCertificate, hashCommitment, LightClient, type Commitment } from "./light.js";
import { merklePath, openTreeProof, rootFromPath, treeProof } from "./merkle.js";

const MAX_PROOF_FILE_BYTES = 4 * 1024 * 1024;
const KINDS_WITH_LEGS: number[] = [ItemKind.BUNDLE, ItemKind.DELIVER, ItemKind.EVM_BUNDLE];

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
  /** The epoch whose committee signed. */
  epoch: bigint;
  /** Each leg's rollup id, digest and index among that rollup's legs in the block. */
  legs: { rollup: number; digest: Hex; position: number }[];
  /** The proof file, which any light client of the network can verify. */
  proof: Uint8Array;
}

/** The proven value of a key at a height. For an external rollup, this is the state that its executors last certified. */
export interface ProvenState {
  namespace: number;
  key: string;
  /** Null if the key is absent. */
  value: c.StateValue | null;
  height: bigint;
  /** The time of the block at `height`. */
  timeMs: bigint;
  resolvedHeight: bigint;
  certifiedHeight: bigint;
  proof: Uint8Array;
}

function decodeFile<T>(codec: c.Codec<T>, proof: Uint8Array): T {
  c.check(proof.length <= MAX_PROOF_FILE_BYTES, "proof", "at most 4 MiB");
  return c.deserialize(codec, proof, "proof");
}

/** Verifies a chain of commitments and returns the first. */
function verifyChain(light: LightClient, { commitments, certificate }: c.Decoded<typeof chain>): Commitment {
  const last = commitments.at(-1)!;
  commitments.slice(0, -1).forEach((entry, i) => {
    const child = commitments[i + 1]!;
    ensure(entry.chainId === light.genesis.chainId, "the proof is from another network");
    const isNamed = entry.epoch === last.epoch && entry.validatorsHash === last.validatorsHash;
    ensure(isNamed || entry.epoch < last.epoch, "the proof is from another committee");
    const isLinked = child.height === entry.height + 1n && child.parent === hashCommitment(entry);
    ensure(isLinked, "the commitments do not lead to the certificate");
  });
  light.accept(last, certificate);
  return commitments[0]!;
}

/** A genesis alone can verify proofs of epochs 0 and 1. */
type TrustRoot = Genesis | LightClient;
const toLightClient = (root: TrustRoot) => (root instanceof LightClient ? root : new LightClient(root));

function batchRootOf(leaf: Uint8Array, { namespace, leafPath, entryPath }: c.Decoded<typeof position>): Hex {
  const entry = { namespace, count: leafPath.count, root: rootFromPath(leaf, leafPath) };
  return rootFromPath(c.serialize(namespaceEntry, entry), entryPath);
}

/** Verifies a receipt of any item. The caller has to compare the result with its request, as `verifyReceipt` does. */
export function openReceipt(root: TrustRoot, proof: Uint8Array): Receipt {
  const { chain, decidedAfter, kind, outcome, outcomePath, envelope, legs } = decodeFile(receiptFile, proof);
  const { height, batchRoot } = verifyChain(toLightClient(root), chain);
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
    epoch: chain.certificate.epoch,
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
export function verifyReceipt(root: TrustRoot, proof: Uint8Array, bundle: ItemIdentity): Receipt {
  const receipt = openReceipt(root, proof);
  ensure(receipt.id === bundle.id && receipt.kind === bundle.kind, `the receipt is for another item, ${receipt.id}`);
  const describe = ({ legs }: ItemIdentity) => legs.map(({ rollup, digest }) => `${rollup}/${digest}`).join();
  ensure(describe(receipt) === describe(bundle), "the receipt has other legs than the bundle");
  return receipt;
}

/** Verifies a state proof of any key. The caller has to compare the result with its request, as `verifyState` does. */
export function openState(root: TrustRoot, proof: Uint8Array): ProvenState {
  const { chain, keyProof } = decodeFile(stateFile, proof);
  const { height, timeMs, execRoot } = verifyChain(toLightClient(root), chain);
  const { namespace, key, resolvedHeight } = keyProof;
  const { root: stateRoot, value } = openTreeProof(key, keyProof.treeProof);
  ensure(value === keyProof.value, "the tree proof yields another value");
  const entry = c.serialize(executionEntry, { ...keyProof, stateRoot });
  ensure(rootFromPath(entry, keyProof.execPath) === execRoot, "the state is not in the commitment");
  return { namespace, key, value, height, timeMs, resolvedHeight, certifiedHeight: chain.certificate.height, proof };
}

/** Names a key of a rollup or of `system`. Without a height, a proof may be of any height, however old. */
export interface StateQuery {
  rollup: string;
  key: string;
  height?: bigint;
}

/** Verifies that `proof` answers `query`. Throws the same errors as `verifyReceipt`. */
export function verifyState(root: TrustRoot, proof: Uint8Array, query: StateQuery): ProvenState {
  const state = openState(root, proof);
  ensure(
    state.namespace === getNamespace(toLightClient(root).genesis, query.rollup) && state.key === query.key,
    "the proof is for another key",
  );
  ensure(state.height === (query.height ?? state.height), "the proof is for another height");
  return state;
}
