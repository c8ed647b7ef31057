/** Verifies what the executors of an external rollup have certified (A9; specs/objects.md, "Attestations"). */
import type { Hex } from "viem";
import { listSigners, signerBitmap } from "./certificates.js";
import { decodeFile, toGenesis, type TrustRoot } from "./chain.js";
import * as c from "./codec.js";
import { hash, protocolSigningBytes, SignatureKind, verifySignature } from "./crypto.js";
import { MAX_U64 } from "./encoding.js";
import { ensure } from "./errors.js";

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
  verdict: [2n, verdict],
  heartbeat: [3n, c.struct(atHeight)],
  roots: [4n, roots],
  assertion: [10n, c.struct({ ...atHeight, segment: c.u64, startRoot: c.digest, results: c.list(stepResult, 256, 1) })],
});
const certificateFile = c.struct({
  format: c.literal("ssq-certificate-1"),
  attestation,
  signerBitmap,
  signatures: c.list(c.signature, 16),
});

/** A verdict does not prove an outcome, because its assumption may have been false. A receipt does. */
export interface CertifiedAttestation {
  attestation: c.Decoded<typeof attestation>;
  digest: Hex;
  /** The names of the signers. */
  executors: string[];
}

export function openAttestation(root: TrustRoot, proof: Uint8Array): CertifiedAttestation {
  const file = decodeFile(certificateFile, proof);
  const { genesisHash, rollups } = toGenesis(root);
  const executors = rollups.find(({ id }) => id === file.attestation.rollup)?.executors ?? [];
  const signers = listSigners(executors, file);
  ensure(signers.length > 0 && 2 * signers.length >= executors.length, "too few executors have signed");
  const digest = hash("ATTESTATION", c.serialize(attestation, file.attestation));
  const number = file.attestation.kind === "verdict" ? 0n : file.attestation.height;
  const message = protocolSigningBytes(genesisHash, 0n, SignatureKind.EXECUTOR, number, digest);
  for (const { name, publicKey, signature } of signers)
    ensure(verifySignature(publicKey, message, signature), `the signature of ${name} is invalid`);
  return { attestation: file.attestation, digest, executors: signers.map(({ name }) => name) };
}
