/** Verifies what the executors of an external rollup have certified (A9; specs/core/objects.md, "Attestations"). */
import type { Hex } from "viem";
import { listSigners, signerBitmap } from "./certificates.js";
import { decodeFile, toGenesis, type TrustRoot } from "./chain.js";
import * as c from "./codec.js";
import { hash, protocolSigningBytes, SignatureKind, verifySignature } from "./crypto.js";
import { MAX_U64 } from "./encoding.js";
import { ensure } from "./errors.js";

const MAX_LISTED_VERDICTS = 128;

const transfer = c.refine(
  c.struct({
    source: c.u32,
    destination: c.u32,
    asset: c.pattern(/^[A-Za-z0-9]{1,16}$/),
    sender: c.publicKey,
    to: c.publicKey,
    amount: c.bigUint(1n, MAX_U64),
    bundleId: c.digest,
    leg: c.legIndex,
    operation: c.uint(63),
  }),
  ({ source, destination }) => source !== destination,
  "a transfer to another rollup",
);

const output = c.struct({ leg: c.legIndex, name: c.name, amount: c.u64 });
const verdict = c.refine(
  c.struct({
    rollup: c.u32,
    bundleId: c.digest,
    verdict: c.enumeration({ yes: 1, no: 2 }),
    reason: c.text(128),
    outputs: c.ascending(c.list(output, 1024), ({ leg, name }) => leg.toString(16) + name),
    assumption: c.digest,
  }),
  ({ verdict, reason, outputs }) =>
    verdict === "yes" ? reason === "" : /^[A-Z][A-Z0-9_]*@[a-z0-9_.[\]]+$/.test(reason) && outputs.length === 0,
  "a YES without a reason, or a NO with a reason and without outputs",
);
const atHeight = { rollup: c.u32, height: c.u64 };
const listHeader = { ...atHeight, group: c.u32, revision: c.u32 };
const verdictList = c.refine(
  c.struct({ ...listHeader, verdicts: c.list(verdict, MAX_LISTED_VERDICTS, 1) }),
  ({ rollup, verdicts }) =>
    verdicts.every((listed) => listed.rollup === rollup) &&
    new Set(verdicts.map(({ bundleId }) => bundleId)).size === verdicts.length,
  "a list of one rollup's verdicts on distinct bundles",
);
const hashed = {
  verdict: c.union({ verdict: [2n, verdict] }),
  list: c.union({ verdicts: [2n, c.struct({ ...listHeader, digests: c.list(c.digest) })] }),
};
const difference = c.struct({ revision: c.u32, omitted: c.list(c.digest, MAX_LISTED_VERDICTS) });
const roots = c.refine(
  c.struct({ ...atHeight, resolvedHeight: c.u64, stateRoot: c.digest, receiptRoot: c.digest }),
  ({ height, resolvedHeight }) => resolvedHeight <= height,
  "resolved at most up to its height",
);
const stepResult = c.union({
  applied: [1n, c.struct({ root: c.digest, transfer: c.nullable(transfer) })],
  void: [2n, c.struct({ id: c.digest })],
});
const attestation = c.union({
  verdicts: [2n, verdictList],
  heartbeat: [3n, c.struct(atHeight)],
  roots: [4n, roots],
  assertion: [10n, c.struct({ ...atHeight, segment: c.u64, startRoot: c.digest, results: c.list(stepResult, 256, 1) })],
});
const certificateFile = c.struct({
  format: c.literal("ssq-certificate-2"),
  attestation,
  signerBitmap,
  differences: c.list(difference, 16),
  signatures: c.list(c.signature, 16),
});

/** A verdict does not prove an outcome, because its assumption may have been false. A receipt does. */
export interface CertifiedAttestation {
  attestation: c.Decoded<typeof attestation>;
  digest: Hex;
  /** The names of the signers. */
  executors: string[];
}

/** Returns the digest of an attestation or, given one signer's difference, that of the list which it has signed. */
function computeDigest(signed: c.Decoded<typeof attestation>, own?: c.Decoded<typeof difference>): Hex {
  if (signed.kind !== "verdicts") return hash("ATTESTATION", c.serialize(attestation, signed));
  const { verdicts, ...header } = signed;
  const { revision, omitted } = own ?? { revision: signed.revision, omitted: [] };
  const shown = verdicts.map((listed) =>
    hash("ATTESTATION", c.serialize(hashed.verdict, { kind: "verdict", ...listed })),
  );
  const digests = [...shown, ...omitted].sort();
  ensure(digests.length <= MAX_LISTED_VERDICTS, "a signer's list has too many verdicts");
  return hash("ATTESTATION", c.serialize(hashed.list, { ...header, revision, digests }));
}

export function openAttestation(root: TrustRoot, proof: Uint8Array): CertifiedAttestation {
  const file = decodeFile(certificateFile, proof);
  const { genesisHash, rollups } = toGenesis(root);
  const executors = rollups.find(({ id }) => id === file.attestation.rollup)?.executors ?? [];
  const signers = listSigners(executors, file);
  ensure(signers.length > 0 && 2 * signers.length >= executors.length, "too few executors have signed");
  const { attestation: signed, differences } = file;
  if (differences.length > 0) {
    ensure(signed.kind === "verdicts" && signed.revision === 0, "only a list with revision 0 can have differences");
    ensure(differences.length === signers.length, "each signer must have one difference");
  }
  for (const [index, { name, publicKey, signature }] of signers.entries()) {
    const digest = computeDigest(signed, differences[index]);
    const message = protocolSigningBytes(genesisHash, 0n, SignatureKind.EXECUTOR, signed.height, digest);
    ensure(verifySignature(publicKey, message, signature), `the signature of ${name} is invalid`);
  }
  return { attestation: signed, digest: computeDigest(signed), executors: signers.map(({ name }) => name) };
}
