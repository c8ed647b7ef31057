/** Answers the JSON lines of `sequencer conformance --command` with the client's own code. */
import { createInterface } from "node:readline";
import { bytesToHex, hexToBytes, zeroHash, type Hex } from "viem";
import { bundleCodec, leg, legDigest, operation, requiredSigners, signBundle } from "../src/bundle.js";
import { deserialize, type StateValue } from "../src/codec.js";
import { clientSigningBytes, hash, protocolSigningBytes, seedToAccount, verifySignature } from "../src/crypto.js";
import { encode } from "../src/encoding.js";
import { MalformedError, TrustExpiredError, VerificationError } from "../src/errors.js";
import { evmBinding } from "../src/evm.js";
import { decodeGenesis } from "../src/genesis.js";
import { commitment, commitmentCertificate, LightClient, verifyCertificate } from "../src/light.js";
import { merklePath, openTreeProof, rootFromPath, treeProof } from "../src/merkle.js";
import { openReceipt, openState, outcomeLeaf } from "../src/proofs.js";

/** Each file in specs/vectors describes the input and output of its handler. */
type Handler = (input: any) => object | Promise<object>;

const genesisOf = (input: { genesis: Hex }) => decodeGenesis(hexToBytes(input.genesis));
const formatValue = (value: StateValue | null) => (value === null ? null : String(value));

/** Turns a refusal into an output. Any other exception is a bug, and ends the program. */
const verifier =
  (verify: (input: any) => object): Handler =>
  (input) => {
    try {
      return { valid: true, ...verify(input) };
    } catch (error) {
      const refusals = [MalformedError, VerificationError, TrustExpiredError];
      if (refusals.some((type) => error instanceof type)) return { valid: false };
      throw error;
    }
  };

/** The objects that a client decodes. */
const DECODERS: Record<string, (data: Uint8Array) => object> = {
  Operation: (data) => (deserialize(operation, data), {}),
  OutcomeLeaf: (data) => (deserialize(outcomeLeaf, data), {}),
  Leg: (data) => ({ digest: legDigest(deserialize(leg, data)) }),
  Commitment: (data) => (deserialize(commitment, data), { digest: hash("COMMITMENT", data) }),
};

const HANDLERS: Record<string, Handler> = {
  object_decoding: verifier(({ type, bytes }) => DECODERS[type]!(hexToBytes(bytes))),

  genesis: verifier((input) => {
    const { chainId, timeMs, validators, validatorsHash, minDecideWithin } = genesisOf(input);
    const cut = validators.map(() => [0n, hexToBytes(zeroHash)]);
    const header = encode([0n, 0n, 0n, 0n, hexToBytes(hash("GENESIS_BLOCK", chainId)), timeMs, 0n, cut]);
    return {
      chain_id: chainId,
      validators_hash: validatorsHash,
      block_digest: hash("BLOCK", header),
      min_decide_within: minDecideWithin,
    };
  }),

  async bundle_signing(input) {
    const bundle = deserialize(bundleCodec, hexToBytes(input.bundle));
    const { id, item } = await signBundle(bundle, input.seeds.map(seedToAccount));
    const signing_bytes = bytesToHex(clientSigningBytes(id));
    return {
      leg_digests: bundle.legs.map(legDigest),
      bundle_id: id,
      signers: requiredSigners(bundle),
      signing_bytes,
      item,
    };
  },

  async protocol_signing({ seed, chain_id, epoch, kind, number, digest }) {
    const message = protocolSigningBytes(chain_id, BigInt(epoch), kind, BigInt(number), digest);
    return { signing_bytes: bytesToHex(message), signature: bytesToHex(await seedToAccount(seed).sign(message)) };
  },

  signature_verification: ({ public_key, message, signature }) => ({
    valid: verifySignature(public_key, hexToBytes(message), signature),
  }),

  evm_binding(input) {
    const conditions = input.conditions.map((entry: any) => ({ ...entry, chainId: BigInt(entry.chain_id) }));
    const legs = input.legs.map((leg: any) => ({
      ...leg,
      chainId: BigInt(leg.chain_id),
      nonce: BigInt(leg.nonce),
      gas: BigInt(leg.gas),
      value: BigInt(leg.value),
    }));
    return { binding: evmBinding(input.chain_id, { validUntil: BigInt(input.valid_until), conditions }, legs) };
  },

  merkle_path: verifier(({ element, path }) => ({
    root: rootFromPath(hexToBytes(element), deserialize(merklePath, hexToBytes(path))),
  })),

  tree_proof: verifier(({ key, proof }) => {
    const { root, value } = openTreeProof(key, deserialize(treeProof, hexToBytes(proof)));
    return { root, value: formatValue(value) };
  }),

  commitment_certificate: verifier((input) => {
    const { chainId, members } = genesisOf(input);
    const certificate = deserialize(commitmentCertificate, hexToBytes(input.certificate));
    return { signers: verifyCertificate(chainId, 0n, members, certificate) };
  }),

  light_client: verifier((input) => {
    const trust = input.trust ? `${input.trust.epoch}:${input.trust.digest}` : undefined;
    const light = new LightClient(genesisOf(input), { trust, now: () => Number(input.now_ms) });
    for (const change of input.changes) light.apply(hexToBytes(change));
    const { height, epoch } = openReceipt(light, hexToBytes(input.receipt));
    return { height: String(height), epoch: Number(epoch) };
  }),

  receipt_proof: verifier((input) => {
    const receipt = openReceipt(genesisOf(input), hexToBytes(input.file));
    return {
      height: String(receipt.height),
      item_id: receipt.id,
      index: receipt.index,
      legs: receipt.legs.map(({ rollup, digest, position }) => ({ rollup, digest, index: position })),
      status: receipt.status === "committed" ? "COMMIT" : "ABORT",
      reason: receipt.reason,
      decided_height: String(receipt.decidedHeight),
    };
  }),

  state_proof: verifier((input) => {
    const { height, resolvedHeight, namespace, key, value } = openState(genesisOf(input), hexToBytes(input.file));
    return {
      height: String(height),
      resolved_height: String(resolvedHeight),
      namespace,
      key,
      value: formatValue(value),
    };
  }),
};

for await (const line of createInterface({ input: process.stdin })) {
  const { id, handler, input } = JSON.parse(line);
  const run = HANDLERS[handler];
  console.log(JSON.stringify(run ? { id, output: await run(input) } : { id, unsupported: true }));
}
