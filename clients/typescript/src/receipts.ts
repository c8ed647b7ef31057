/** Verifies inclusion proofs and receipts (specs/core/objects.md, "Proof files"). */
import { hexToBytes, type Hex } from "viem";
import { storedBundle } from "./bundle.js";
import { batchRootOf, chain, openFile, toGenesis, toLightClient, type ProvenBlock, type TrustRoot } from "./chain.js";
import * as c from "./codec.js";
import { decode, type Value } from "./encoding.js";
import { ensure } from "./errors.js";
import type { Genesis } from "./genesis.js";
import { ItemKind, type ItemIdentity, type SignedBundle } from "./item.js";
import { merklePath, rootFromPath } from "./merkle.js";

const KINDS_WITH_LEGS: number[] = [ItemKind.BUNDLE, ItemKind.DELIVER, ItemKind.EVM_BUNDLE];

/** The reason in the leaf of a commit for which no executor has vouched (A21). */
const NO_VERDICT = "NO_VERDICT";
const FIRST_VERSION_WITH_NO_VERDICT = 24;

export const outcomeLeaf = c.refine(
  c.struct({ id: c.digest, status: c.enumeration({ committed: 1, aborted: 2 }), reason: c.text(640), fee: c.u64 }),
  ({ status, reason }) => status === "aborted" || reason === "" || reason === NO_VERDICT,
  `without a reason other than ${NO_VERDICT} if it is a commit`,
);

/** What happened to an item. */
export interface Outcome {
  id: Hex;
  /**
   * A bundle with `noVerdict` is `published` instead of committed, because its transactions may have failed (A21). An
   * outcome from before protocol version 24 is `ambiguous` if it does not show which of the two it is.
   */
  status: "committed" | "published" | "ambiguous" | "aborted";
  /** Empty unless it has aborted, and then a text such as `NO:beta:TOO_LOW@legs[1].conditions[0]`. */
  reason: string;
  /** All fee units that the item has paid. */
  fee: bigint;
}

/**
 * Returns what a proven leaf of this epoch shows.
 *
 * `candidates` are the rollups of which one may be the only rollup of a bundle with this outcome. Null stands for all.
 */
export function readOutcome(
  root: TrustRoot,
  epoch: bigint,
  leaf: c.Decoded<typeof outcomeLeaf>,
  candidates: number[] | null,
): Outcome {
  if (leaf.status === "aborted") return leaf;
  if (leaf.reason === NO_VERDICT) return { ...leaf, status: "published", reason: "" };
  if (toLightClient(root).getGenesis(epoch).protocolVersion >= FIRST_VERSION_WITH_NO_VERDICT) return leaf;
  const { rollups, registration } = toGenesis(root);
  const strict = rollups.filter((rollup) => !takesNoVerdict(rollup)).map(({ id }) => id);
  // A rollup that has registered later may take such bundles too.
  const isCertain = candidates
    ? candidates.every((id) => strict.includes(id))
    : registration.accounts?.length === 0 && strict.length === rollups.length;
  return isCertain ? leaf : { ...leaf, status: "ambiguous" };
}

/** Returns whether a rollup takes escapes (W3) or plain transactions (A36d). */
function takesNoVerdict({ kind, security, vm, evmChainId }: Genesis["rollups"][number]): boolean {
  return kind === "external" && (security !== "attested" || vm === "client" || evmChainId !== 0n);
}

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
export interface Receipt extends Omit<Inclusion, "index">, Outcome {
  /**
   * Null if the node lacked the block that ordered the item, as after an upgrade. The receipt then has kind 0, no legs,
   * and the height of the decision.
   */
  index: number | null;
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
  const rollups = [...new Set(legs.map(({ position }) => position.namespace))];
  const isLoneBundle = kind === ItemKind.BUNDLE && rollups.length === 1;
  const outcome = readOutcome(root, block.epoch, file.outcome, envelope && (isLoneBundle ? rollups : []));
  // A verdict takes at least one further block.
  const isTooEarly = decidedAfter === 0 && rollups.some((id) => isExternal(root, id));
  const status = outcome.status === "ambiguous" && isTooEarly ? "published" : outcome.status;
  return { ...block, ...inclusion, ...outcome, status, decidedHeight: decision.height };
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
  if (receipt.status !== "ambiguous") return receipt;
  if (bundle.kind !== ItemKind.BUNDLE) return { ...receipt, status: "committed" };
  if (!("item" in bundle)) return receipt;
  const [, body] = decode(hexToBytes(bundle.item), "item") as Value[];
  // The id covers `noVerdict`, which a bundle of protocol version 22 has even if all of its rollups are embedded.
  const embedded = toGenesis(root).rollups.filter(({ kind }) => kind === "embedded");
  const isEmbedded = bundle.legs.every(({ rollup }) => embedded.some(({ id }) => id === rollup));
  const isPublished = storedBundle.read(body!, "item.body").noVerdict && !isEmbedded;
  return { ...receipt, status: isPublished ? "published" : "committed" };
}

const isExternal = (root: TrustRoot, rollup: number) =>
  toGenesis(root).rollups.some(({ id, kind }) => id === rollup && kind === "external");
