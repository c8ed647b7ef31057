/** Verifies that a proof file of any kind answers the request for it (specs/extensions/rpc.md, `seq_getProof`). */
import { stringToBytes, type Hex } from "viem";
import { openAttestation } from "./attestations.js";
import { toGenesis, type TrustRoot } from "./chain.js";
import { openEffects } from "./effects.js";
import { ensure } from "./errors.js";
import { getNamespace, SYSTEM } from "./genesis.js";
import { openAbsence, openList, type ProvenList } from "./lists.js";
import { openInclusion, openReceipt, type Inclusion } from "./receipts.js";
import { openSolvency } from "./solvency.js";
import { verifyState, type StateQuery } from "./state.js";

const isSame = (proven: Hex, requested: Hex) => proven === requested.toLowerCase();
const digits = (address: Hex) => address.slice(2).toLowerCase();

/** The hash of an Ethereum transaction also identifies its item, because it is valid in only one bundle (A30). */
function matchItem<T extends Pick<Inclusion, "id" | "legs">>(root: TrustRoot, item: T, id: Hex): T {
  const evms = toGenesis(root).rollups.filter(({ vm, kind }) => vm === "evm" && kind === "embedded");
  const isEthereum = item.legs.every(({ rollup }) => evms.some((evm) => evm.id === rollup));
  const ids = [item.id, ...(isEthereum ? item.legs.map(({ digest }) => digest) : [])];
  ensure(
    ids.some((each) => isSame(each, id)),
    "the proof is for another item",
  );
  return item;
}

const VERIFIERS = {
  state: (root: TrustRoot, proof: Uint8Array, query: StateQuery) => verifyState(root, proof, query),

  sequence: (root: TrustRoot, proof: Uint8Array, query: { address: Hex; nonce_key: number; height?: bigint }) =>
    verifyState(root, proof, { ...query, rollup: SYSTEM, key: `sequence/${digits(query.address)}/${query.nonce_key}` }),

  fee_balance: (root: TrustRoot, proof: Uint8Array, query: { address: Hex; height?: bigint }) =>
    verifyState(root, proof, { ...query, rollup: SYSTEM, key: `deposit/${digits(query.address)}` }),

  outcome: (root: TrustRoot, proof: Uint8Array, { id }: { id: Hex }) => matchItem(root, openReceipt(root, proof), id),

  inclusion: (root: TrustRoot, proof: Uint8Array, { id }: { id: Hex }) =>
    matchItem(root, openInclusion(root, proof), id),

  effects(root: TrustRoot, proof: Uint8Array, { id }: { id: Hex }) {
    const proven = openEffects(root, proof);
    ensure(
      proven.effects.some(({ transactionHash }) => isSame(transactionHash, id)),
      "the proof is for another transaction",
    );
    return proven;
  },

  /** The node answers with an absence proof if the list is empty. */
  list(root: TrustRoot, proof: Uint8Array, query: { rollup: string; height?: bigint }): ProvenList {
    const namespace = getNamespace(toGenesis(root), query.rollup);
    // The format follows the one-byte headers of the array and the text.
    const isAbsence = stringToBytes("ssq-absence").every((byte, i) => proof[2 + i] === byte);
    const proven = isAbsence ? openAbsence(root, proof) : openList(root, proof);
    const namespaces = "namespaces" in proven ? proven.namespaces : [proven.namespace];
    ensure(namespaces.includes(namespace), "the list is that of another rollup");
    ensure(proven.height === (query.height ?? proven.height), "the list is that of another height");
    return { leaves: [], ids: [], ...proven, namespace };
  },

  verdict(root: TrustRoot, proof: Uint8Array, { rollup, id }: { rollup: string; id: Hex }) {
    const { attestation, ...signed } = openAttestation(root, proof);
    const [verdict, ...others] = attestation.kind === "verdicts" ? attestation.verdicts : [];
    ensure(verdict && isSame(verdict.bundleId, id), "the certificate is not a verdict on this bundle");
    ensure(others.length === 0, "the certificate also shows verdicts on other bundles");
    ensure(attestation.rollup === getNamespace(toGenesis(root), rollup), "the verdict is that of another rollup");
    return { ...verdict, ...signed };
  },

  solvency(root: TrustRoot, proof: Uint8Array, query: { address: Hex; asset: string; epoch?: bigint }) {
    const proven = openSolvency(root, proof);
    ensure(isSame(proven.account, query.address) && proven.asset === query.asset, "the proof is for another balance");
    ensure(proven.closedEpoch === (query.epoch ?? proven.closedEpoch), "the proof is for another epoch");
    return proven;
  },
};

export type ProofKind = keyof typeof VERIFIERS;
/** The parameters of `seq_getProof`. Without a height or an epoch, a proof may be of any, however old. */
export type ProofRequest<Kind extends ProofKind> = { kind: Kind } & Parameters<(typeof VERIFIERS)[Kind]>[2];
export type Proven<Kind extends ProofKind> = ReturnType<(typeof VERIFIERS)[Kind]>;

/** Returns what a file proves. Throws a MalformedError or a VerificationError unless it answers the request. */
export function verifyProof<Kind extends ProofKind>(root: TrustRoot, proof: Uint8Array, request: ProofRequest<Kind>) {
  return VERIFIERS[request.kind](root, proof, request as never) as Proven<Kind>;
}
