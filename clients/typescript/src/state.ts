/** Verifies proofs against the exec root: state keys and the directory (A50). */
import type { Commitment } from "./commitment.js";
import { chain, execRootOf, openFile, toGenesis, type ProvenBlock, type TrustRoot } from "./chain.js";
import * as c from "./codec.js";
import { hash } from "./crypto.js";
import { ensure } from "./errors.js";
import { decodeDirectory, getNamespace, type Genesis } from "./genesis.js";
import { merklePath, openTreeProof, treeProof } from "./merkle.js";

export const keyProof = c.struct({
  namespace: c.u32,
  key: c.stateKey,
  value: c.nullable(c.stateValue),
  treeProof,
  resolvedHeight: c.u64,
  receiptRoot: c.digest,
  execPath: merklePath,
});
const stateFile = c.struct({ format: c.literal("ssq-state-1"), chain, keyProof });

/** The proven value of a key at a height. For an external rollup, this is the state that its executors last certified. */
export interface ProvenState extends ProvenBlock {
  namespace: number;
  key: string;
  /** Null if the key is absent. */
  value: c.StateValue | null;
  resolvedHeight: bigint;
}

export function verifyKeyProof(proof: c.Decoded<typeof keyProof>, { execRoot }: Commitment): void {
  const { root: stateRoot, value } = openTreeProof(proof.key, proof.treeProof);
  ensure(value === proof.value, "the tree proof yields another value");
  ensure(execRootOf({ ...proof, stateRoot }, proof.execPath) === execRoot, "the state is not in the commitment");
}

/** Verifies a state proof of any key. The caller has to compare the result with its request, as `verifyState` does. */
export function openState(root: TrustRoot, proof: Uint8Array): ProvenState {
  const { file, first, block } = openFile(stateFile, root, proof);
  verifyKeyProof(file.keyProof, first);
  const { namespace, key, value, resolvedHeight } = file.keyProof;
  return { ...block, namespace, key, value, resolvedHeight };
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
  const namespace = getNamespace(toGenesis(root), query.rollup);
  ensure(state.namespace === namespace && state.key === query.key, "the proof is for another key");
  ensure(state.height === (query.height ?? state.height), "the proof is for another height");
  return state;
}

/** Returns the genesis with the rollups of an encoded directory, or null unless `state` proves that directory. */
export function amendGenesis(genesis: Genesis, directory: Uint8Array, state: ProvenState): Genesis | null {
  const expected = directory.length > 0 ? hash("DIRECTORY", directory) : null;
  if (state.namespace !== 0 || state.key !== "directory" || state.value !== expected) return null;
  if (expected === null) return genesis;
  // The directory omits the initial states, which never change.
  const states = new Map(genesis.rollups.map(({ id, state }) => [id, state]));
  const rollups = decodeDirectory(directory).map((rollup) => ({ ...rollup, state: states.get(rollup.id) ?? [] }));
  return { ...genesis, rollups };
}
