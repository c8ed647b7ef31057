/** Turns two conflicting certificates into evidence against their common signers (E12, X6). */
import { listSigners, type Certificate } from "./certificates.js";
import * as c from "./codec.js";
import type { Member } from "./genesis.js";

export const EVIDENCE_FORMAT = "ssq-evidence-1";
const DOUBLE_COMMITMENT = 6;

const signedDigest = c.struct({ digest: c.digest, signature: c.signature });
export const equivocationFile = c.struct({
  format: c.literal(EVIDENCE_FORMAT),
  rule: c.uint(6, 1),
  epoch: c.u64,
  signer: c.u16,
  number: c.u64,
  first: signedDigest,
  second: signedDigest,
});

/** Returns an evidence file for each member that has signed both certificates. */
export function listForkEvidence(members: Member[], one: Certificate, other: Certificate): Uint8Array[] {
  const [low, high] = one.digest < other.digest ? [one, other] : [other, one];
  const rivals = listSigners(members, high);
  return listSigners(members, low).flatMap(({ index, signature }) => {
    const rival = rivals.find((each) => each.index === index);
    if (!rival) return [];
    const pair = { first: { ...low, signature }, second: { ...high, signature: rival.signature } };
    const subject = { rule: DOUBLE_COMMITMENT, epoch: low.epoch, signer: index, number: low.height };
    return [c.serialize(equivocationFile, { format: EVIDENCE_FORMAT, ...subject, ...pair })];
  });
}
