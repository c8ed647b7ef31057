/** Verifies inclusion proofs and receipts (specs/core/objects.md, "Proof files"). */
import { hexToBytes, type Hex } from "viem";
import { storedBundle } from "./bundle.js";
import { batchRootOf, chain, openFile, toGenesis, type ProvenBlock, type TrustRoot } from "./chain.js";
import * as c from "./codec.js";
import { decode, type Value } from "./encoding.js";
import { ensure } from "./errors.js";
import { ItemKind, type ItemIdentity, type SignedBundle } from "./item.js";
import { merklePath, rootFromPath } from "./merkle.js";

const KINDS_WITH_LEGS: number[] = [ItemKind.BUNDLE, ItemKind.DELIVER, ItemKind.EVM_BUNDLE];

export const outcomeLeaf = c.refine(
  c.struct({ id: c.digest, status: c.enumeration({ committed: 1, aborted: 2 }), reason: c.text(640), fee: c.u64 }),
  ({ status, reason }) => status === "aborted" || reason === "",
  "without a reason if it is a commit",
);
export type Outcome = c.Decoded<typeof outcomeLeaf>;
export const envelopeLeaf = c.struct({ kind: c.u8, id: c.digest });
export const legLeaf = c.struct({ id: c.digest, index: c.legIndex, count: c.u8, digest: c.digest });

const itemKind = c.uint(10);
const position = c.struct({ namespace: c.u32, leafPath: merklePath, entryPath: merklePath });
const positions = { envelope: position, legs: c.list(c.struct({ digest: c.digest, position }), 16) };
const inclusionFile = c.struct({
  format: c.literal("ssq-inclusion-1"),
  chain,
  kind: itemKind,
  id: c.digest,
  ...positions,
});
const receiptFile = c.struct({
  format: c.literal("ssq-receipt-2"),
  chain,
  decidedAfter: c.uint(256),
  kind: itemKind,
  outcome: outcomeLeaf,
  outcomePath: merklePath,
  envelope: c.nullable(position),
  legs: positions.legs,
});

/** The proven position of an item in the block that ordered it. The item may be undecided or inadmissible. */
export interface Inclusion extends ProvenBlock {
  id: Hex;
  kind: number;
  index: number;
  /** Each leg's rollup id, digest and index among that rollup's legs in the block. */
  legs: { rollup: number; digest: Hex; position: number }[];
}

/** The proven outcome of an item. */
export interface Receipt extends Omit<Inclusion, "index"> {
  /**
   * Null if the node lacked the block that ordered the item, as after an upgrade. The receipt then has kind 0, no legs,
   * and the height of the decision.
   */
  index: number | null;
  /** A bundle with `noVerdict` is `published` instead of committed, because its transactions may have failed (A21). */
  status: "committed" | "published" | "aborted";
  /** Empty for a commit. For an abort, a text such as `NO:beta:TOO_LOW@legs[1].conditions[0]`. */
  reason: string;
  /** All fee units that the item has paid. */
  fee: bigint;
  decidedHeight: bigint;
}

function verifyPositions(batchRoot: Hex, item: Omit<c.Decoded<typeof inclusionFile>, "format">) {
  const { kind, id, envelope, legs } = item;
  const isListed = (leaf: Uint8Array, { namespace, leafPath, entryPath }: c.Decoded<typeof position>) =>
    batchRootOf({ namespace, count: leafPath.count, root: rootFromPath(leaf, leafPath) }, entryPath) === batchRoot;
  const isOrdered = envelope.namespace === 0 && isListed(c.serialize(envelopeLeaf, { kind, id }), envelope);
  ensure(isOrdered, "the item is not in the block");
  ensure(KINDS_WITH_LEGS.includes(kind) === legs.length > 0, "the number of legs does not suit the item's kind");
  const located = legs.map(({ digest, position }, index) => {
    const leaf = c.serialize(legLeaf, { id, index, count: legs.length, digest });
    ensure(position.namespace !== 0 && isListed(leaf, position), `leg ${index} is not in the block`);
    return { rollup: position.namespace, digest, position: Number(position.leafPath.index) };
  });
  return { id, kind, index: Number(envelope.leafPath.index), legs: located };
}

export function openInclusion(root: TrustRoot, proof: Uint8Array): Inclusion {
  const { file, first, block } = openFile(inclusionFile, root, proof);
  return { ...block, ...verifyPositions(first.batchRoot, file) };
}

/** Verifies a receipt of any item. The caller has to compare the result with its request, as `verifyReceipt` does. */
export function openReceipt(root: TrustRoot, proof: Uint8Array): Receipt {
  const { file, first, block } = openFile(receiptFile, root, proof);
  const { envelope, kind, legs, decidedAfter } = file;
  ensure(envelope !== null || (kind === 0 && legs.length === 0 && decidedAfter === 0), "the position is missing");
  const inclusion = envelope
    ? verifyPositions(first.batchRoot, { ...file, envelope, id: file.outcome.id })
    : { kind, index: null, legs: [] };
  const decision = file.chain.commitments[file.decidedAfter];
  const outcomeRoot = rootFromPath(c.serialize(outcomeLeaf, file.outcome), file.outcomePath);
  ensure(decision && decision.outcomeRoot === outcomeRoot, "the outcome is not in the commitment");
  return { ...block, ...inclusion, ...file.outcome, decidedHeight: decision.height };
}

/**
 * Verifies that `proof` is the receipt of `bundle`, and returns the outcome, which may be an abort.
 *
 * Throws a MalformedError if the file cannot be decoded, and a VerificationError if it is false or for another bundle.
 */
export function verifyReceipt(root: TrustRoot, proof: Uint8Array, bundle: ItemIdentity | SignedBundle): Receipt {
  const receipt = openReceipt(root, proof);
  // The id covers the legs.
  if (receipt.index !== null || receipt.id !== bundle.id) {
    ensure(receipt.id === bundle.id && receipt.kind === bundle.kind, `the receipt is for another item, ${receipt.id}`);
    const describe = ({ legs }: ItemIdentity) => legs.map(({ rollup, digest }) => `${rollup}/${digest}`).join();
    ensure(describe(receipt) === describe(bundle), "the receipt has other legs than the bundle");
  }
  const isPublished = receipt.status === "committed" && lacksVerdict(root, receipt, bundle);
  return isPublished ? { ...receipt, status: "published" } : receipt;
}

function lacksVerdict(root: TrustRoot, receipt: Receipt, bundle: ItemIdentity | SignedBundle): boolean {
  if (bundle.kind !== ItemKind.BUNDLE) return false;
  const rollups = bundle.legs.map((leg) => toGenesis(root).rollups.find(({ id }) => id === leg.rollup));
  // A bundle of protocol version 22 has `noVerdict` even if all of its rollups are embedded.
  if (rollups.every((rollup) => rollup?.executors.length === 0)) return false;
  if (!("item" in bundle)) {
    // A verdict takes at least one further block.
    return rollups.every(Boolean) && receipt.index !== null && receipt.decidedHeight === receipt.height;
  }
  const [, body] = decode(hexToBytes(bundle.item), "item") as Value[];
  return storedBundle.read(body!, "item.body").noVerdict;
}
