/** The commitment of a block (specs/core/objects.md, "Commitments"). */
import * as c from "./codec.js";
import { hash } from "./crypto.js";

export const commitment = c.struct({
  genesisHash: c.digest,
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
export type Commitment = c.Decoded<typeof commitment>;

export const hashCommitment = (value: Commitment) => hash("COMMITMENT", c.serialize(commitment, value));
export const isClosing = ({ claimsRoot }: Commitment) => BigInt(claimsRoot) !== 0n;
