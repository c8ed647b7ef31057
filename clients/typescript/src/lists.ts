/** Verifies that a namespace's list in a block is complete, or that the block has none for it (A2). */
import { hexToBytes, type Hex } from "viem";
import { batchRootOf, chain, openFile, toGenesis, type ProvenBlock, type TrustRoot } from "./chain.js";
import * as c from "./codec.js";
import { ensure } from "./errors.js";
import { EMPTY_ROOT, listRoot, merklePath } from "./merkle.js";
import { envelopeLeaf, legLeaf } from "./receipts.js";

const listFile = c.struct({
  format: c.literal("ssq-list-1"),
  chain,
  namespace: c.u32,
  leaves: c.list(c.bytes(0, 128), 65_536, 1),
  path: merklePath,
});
const neighbour = c.nullable(c.struct({ namespace: c.u32, count: c.u64, root: c.digest, path: merklePath }));
const absenceFile = c.struct({ format: c.literal("ssq-absence-1"), chain, before: neighbour, after: neighbour });

export interface ProvenList extends ProvenBlock {
  namespace: number;
  leaves: Hex[];
  /** The item of each leaf. A bundle with several legs on the rollup appears once per leg. */
  ids: Hex[];
}

export interface ProvenAbsence extends ProvenBlock {
  /** The namespaces of the network that are proven to be empty. */
  namespaces: number[];
}

export function openList(root: TrustRoot, proof: Uint8Array): ProvenList {
  const { file, first, block } = openFile(listFile, root, proof);
  const { namespace, leaves } = file;
  const entry = { namespace, count: BigInt(leaves.length), root: listRoot(leaves) };
  ensure(batchRootOf(entry, file.path) === first.batchRoot, "the list is not in the block");
  const codec: c.Codec<{ id: Hex }> = namespace === 0 ? envelopeLeaf : legLeaf;
  return { ...block, namespace, leaves, ids: leaves.map((leaf) => c.deserialize(codec, hexToBytes(leaf), "leaf").id) };
}

export function openAbsence(root: TrustRoot, proof: Uint8Array): ProvenAbsence {
  const { file, first, block } = openFile(absenceFile, root, proof);
  const { before, after } = file;
  for (const entry of [before, after])
    ensure(!entry || batchRootOf(entry, entry.path) === first.batchRoot, "an entry is not in the block");
  const start = before ? before.path.index + 1n : 0n;
  const end = after?.path.index ?? before?.path.count;
  ensure(end === undefined ? first.batchRoot === EMPTY_ROOT : start === end, "the block has entries within the gap");
  const known = [0, ...toGenesis(root).rollups.map(({ id }) => id)];
  const namespaces = known.filter((id) => id > (before?.namespace ?? -1) && id < (after?.namespace ?? Infinity));
  ensure(namespaces.length > 0, "the gap contains no rollup of this network");
  return { ...block, namespaces };
}
