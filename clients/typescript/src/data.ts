/** Verifies the entries that a data rollup published at one height (A23; specs/core/objects.md, "Data proofs"). */
import type { Hex } from "viem";
import { bundleHeader, bundleOptions, idFromDigests, leg, legDigest, type Leg } from "./bundle.js";
import type { Commitment } from "./commitment.js";
import { execRootOf, executionEntry } from "./chain.js";
import * as c from "./codec.js";
import { ensure } from "./errors.js";
import { listRoot, merklePath } from "./merkle.js";

const legOrDigest: c.Codec<Leg | Hex> = {
  write: (value, path) => (typeof value === "string" ? c.digest.write(value, path) : leg.write(value, path)),
  read: (value, path) => (Array.isArray(value) ? leg : c.digest).read(value, path),
};
const committedFields = { ...bundleHeader, legs: c.list(legOrDigest, 16), ...bundleOptions };
const decidedBundle = c.union({
  committed: [1n, c.struct(committedFields)],
  committedUnder22: [3n, c.struct({ ...committedFields, decideWithin: c.uint(256) })],
  aborted: [2n, c.struct({ id: c.digest, indices: c.list(c.legIndex, 16, 1) })],
});
export const dataProof = c.struct({
  entry: executionEntry,
  path: merklePath,
  bundles: c.list(decidedBundle, Infinity),
});
const legReceipt = c.struct({ id: c.digest, index: c.legIndex, status: c.u8, outputs: c.list(c.u64, 0) });

/** The entries of one committed leg. Any account may publish, so an application may want to filter by `signer`. */
export interface Publication {
  bundleId: Hex;
  leg: number;
  signer: Hex;
  entries: Hex[];
}

/** Returns all publications of a rollup under a commitment that the caller has authenticated. */
export function verifyData(
  proof: c.Decoded<typeof dataProof>,
  rollup: number,
  commitment: Commitment,
  networkId: Hex,
): Publication[] {
  ensure(proof.entry.namespace === rollup, "the data proof is for another rollup");
  ensure(execRootOf(proof.entry, proof.path) === commitment.execRoot, "the data proof is not in the commitment");
  const receipts: Uint8Array[] = [];
  const publications: Publication[] = [];
  const record = (id: Hex, index: number, status: number) =>
    receipts.push(c.serialize(legReceipt, { id, index, status, outputs: [] }));
  for (const bundle of proof.bundles) {
    if (bundle.kind === "aborted") {
      for (const index of bundle.indices) record(bundle.id, index, 2);
      continue;
    }
    const digests = bundle.legs.map((entry) => (typeof entry === "string" ? entry : legDigest(entry)));
    const bundleId = idFromDigests(networkId, { ...bundle, legs: digests });
    bundle.legs.forEach((entry, index) => {
      if (typeof entry === "string") return;
      record(bundleId, index, 1);
      if (entry.entries.length > 0)
        publications.push({ bundleId, leg: index, signer: entry.signer, entries: entry.entries });
    });
  }
  ensure(listRoot(receipts) === proof.entry.receiptRoot, "the data proof lists other bundles than the height decided");
  return publications;
}
