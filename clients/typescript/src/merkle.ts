/** Verifies paths in Merkle lists and state trees (specs/core/objects.md, "Merkle lists" and "State tree"). */
import { stringToBytes, zeroHash, type Hex } from "viem";
import * as c from "./codec.js";
import { hash } from "./crypto.js";
import { ensure } from "./errors.js";

const MAX_BUCKET_ENTRIES = 8;
const MAX_DEPTH = 64;

export const merklePath = c.struct({ index: c.u64, count: c.u64, siblings: c.list(c.digest, 40) });
export type MerklePath = c.Decoded<typeof merklePath>;

/** Returns the root of a whole list. */
export function listRoot(elements: (Uint8Array | Hex)[]): Hex {
  let nodes = elements.map((element) => hash("MERKLE_LEAF", element));
  while (nodes.length > 1) {
    const join = (left: Hex, right?: Hex) => (right ? hash("MERKLE_NODE", left, right) : left);
    nodes = nodes.flatMap((node, i, level) => (i % 2 === 0 ? [join(node, level[i + 1])] : []));
  }
  return hash("MERKLE_ROOT", BigInt(elements.length), nodes[0] ?? zeroHash);
}

export const EMPTY_ROOT = listRoot([]);

/** Returns the root that a path leads to from an element. Throws a VerificationError if the path has the wrong shape. */
export function rootFromPath(element: Uint8Array, { index, count, siblings }: MerklePath): Hex {
  ensure(index < count, "a Merkle path's index is not below its count");
  const remaining = [...siblings];
  let node = hash("MERKLE_LEAF", element);
  for (let i = index, width = count; width > 1n; i /= 2n, width = (width + 1n) / 2n) {
    const isRight = i % 2n === 1n;
    if (!isRight && i + 1n === width) continue;
    const sibling = remaining.shift();
    ensure(sibling, "a Merkle path lacks a sibling");
    node = isRight ? hash("MERKLE_NODE", sibling, node) : hash("MERKLE_NODE", node, sibling);
  }
  ensure(remaining.length === 0, "a Merkle path has a surplus sibling");
  return hash("MERKLE_ROOT", count, node);
}

const bucket = c.ascending(c.list(c.stateEntry), ({ key }) => key);
export const treeProof = c.struct({
  entries: bucket,
  levels: c.list(c.struct({ bitmap: c.u16, digests: c.list(c.digest, 15) }), MAX_DEPTH),
});
export type TreeProof = c.Decoded<typeof treeProof>;

/** Returns the state root that a tree proof leads to, and the key's value in that state, which is null if it is absent. */
export function openTreeProof(key: string, { entries, levels }: TreeProof): { root: Hex; value: c.StateValue | null } {
  ensure(entries.length <= MAX_BUCKET_ENTRIES || levels.length === MAX_DEPTH, "a bucket has too many entries");
  const digits = hash("STATE_KEY", stringToBytes(key)).slice(2);
  const leaf: Hex = entries.length > 0 ? hash("STATE_BUCKET", c.serialize(bucket, entries)) : zeroHash;
  const root = levels.reduceRight((node, { bitmap, digests }, depth) => {
    const own = parseInt(digits[depth]!, 16);
    const others = [...Array(16).keys()].filter((child) => (bitmap >> child) & 1);
    ensure(!others.includes(own), "a tree proof lists the key's own child");
    ensure(
      others.length === digests.length && !digests.includes(zeroHash),
      "a tree proof's digests do not match its bitmap",
    );
    const children = Array<Hex>(16).fill(zeroHash);
    others.forEach((child, i) => (children[child] = digests[i]!));
    children[own] = node;
    return hash("STATE_NODE", ...children);
  }, leaf);
  return { root, value: entries.find((entry) => entry.key === key)?.value ?? null };
}
