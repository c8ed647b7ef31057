/** What signed bundles of both kinds have in common (specs/core/objects.md, "Item"). */
import { bytesToHex, type Hex } from "viem";
import { check } from "./codec.js";
import { encode, type Value } from "./encoding.js";

export const MAX_ITEM_BYTES = 65_536;

export const ItemKind = { BUNDLE: 1, DELIVER: 5, SYSTEM: 6, EVM_BUNDLE: 7 } as const;

/** The facts under which a block lists an item, and which its receipt therefore has to state. */
export interface ItemIdentity {
  id: Hex;
  kind: number;
  legs: { rollup: number; digest: Hex }[];
}

/** A bundle that is ready to send. It is plain JSON, so an application can store it and wait for it after a restart. */
export interface SignedBundle extends ItemIdentity {
  /** The canonical bytes of the item. */
  item: Hex;
}

export function encodeItem(kind: number, body: Value, signatures: Value): Hex {
  const data = encode([BigInt(kind), body, signatures]);
  check(data.length <= MAX_ITEM_BYTES, "bundle", `at most ${MAX_ITEM_BYTES} bytes, but has ${data.length}`);
  return bytesToHex(data);
}
