/** The conformance handlers that the client implements. */
import { bytesToHex, hexToBytes, zeroHash, type Hex } from "viem";
import { openAttestation } from "../src/attestations.js";
import { bundleCodec, leg, legDigest, operation, requiredSigners, signBundle } from "../src/bundle.js";
import { commitmentCertificate, verifyCertificate } from "../src/certificates.js";
import { commitment } from "../src/commitment.js";
import { deserialize, type StateValue } from "../src/codec.js";
import { clientSigningBytes, hash, protocolSigningBytes, seedToAccount, verifySignature } from "../src/crypto.js";
import { dataProof, verifyData, type Publication } from "../src/data.js";
import { openEffects } from "../src/effects.js";
import { encode } from "../src/encoding.js";
import { verifyCommittees } from "../src/encryption.js";
import { ensure, ForkError, MalformedError, TrustExpiredError, VerificationError } from "../src/errors.js";
import { verifyEvidence } from "../src/evidence.js";
import { evmBinding } from "../src/evm.js";
import { checkRunnable, decodeDirectory, decodeGenesis, hashCommittee, type Genesis } from "../src/genesis.js";
import { LightClient } from "../src/light.js";
import { openAbsence, openList } from "../src/lists.js";
import { merklePath, openTreeProof, rootFromPath, treeProof } from "../src/merkle.js";
import { allocateShares, encrypt, hashRecipients } from "../src/pvss.js";
import { openInclusion, openReceipt, outcomeLeaf, type Inclusion, type Receipt } from "../src/receipts.js";
import { verifyProof } from "../src/requests.js";
import { openSolvency } from "../src/solvency.js";
import { amendGenesis, openState } from "../src/state.js";
import { BlockVerifier } from "../src/stream.js";
import { openCiphertext } from "./decryption.js";

/** Each file in specs/vectors describes the input and output of its handler. */
type Handler = (input: any) => object | Promise<object>;

/** Most cases share a few genesis files, whose keys are slow to check. */
const networks = new Map<Hex, Genesis>();
function genesisOf({ genesis }: { genesis: Hex }): Genesis {
  if (!networks.has(genesis)) networks.set(genesis, decodeGenesis(hexToBytes(genesis)));
  return networks.get(genesis)!;
}

/** Returns a light client that has followed the input's epoch changes. */
function follow(input: any): LightClient {
  const trust = input.trust ? `${input.trust.epoch}:${input.trust.digest}` : undefined;
  const light = new LightClient(genesisOf(input), { trust, now: () => Number(input.now_ms ?? 0) });
  for (const change of input.changes ?? []) light.apply(hexToBytes(change));
  return light;
}

const describePosition = ({ height, id, index, legs }: Inclusion | Receipt) => ({
  height: String(height),
  item_id: id,
  index,
  legs: legs.map(({ rollup, digest, position }) => ({ rollup, digest, index: position })),
});
const describePublication = ({ bundleId, leg, entries }: Publication) => ({ bundle_id: bundleId, leg, entries });
const formatValue = (value: StateValue | null) => (value === null ? null : String(value));

/** Turns a refusal into an output. Any other exception is a bug, and ends the program. */
const verifier =
  (verify: (input: any) => object): Handler =>
  (input) => {
    try {
      return { valid: true, ...verify(input) };
    } catch (error) {
      const refusals = [MalformedError, VerificationError, ForkError, TrustExpiredError];
      if (refusals.some((type) => error instanceof type)) return { valid: false };
      throw error;
    }
  };

/** Returns the handler of a file format. */
const fileVerifier = <T>(open: (genesis: Genesis, file: Uint8Array) => T, describe: (proven: T) => object) =>
  verifier((input) => describe(open(genesisOf(input), hexToBytes(input.file))));

/** The objects that a client decodes. */
const DECODERS: Record<string, (data: Uint8Array) => object> = {
  Operation: (data) => (deserialize(operation, data), {}),
  OutcomeLeaf: (data) => (deserialize(outcomeLeaf, data), {}),
  Leg: (data) => ({ digest: legDigest(deserialize(leg, data)) }),
  Commitment: (data) => (deserialize(commitment, data), { digest: hash("COMMITMENT", data) }),
};

export const HANDLERS: Record<string, Handler> = {
  object_decoding: verifier(({ type, bytes }) => DECODERS[type]!(hexToBytes(bytes))),

  genesis: verifier((input) => {
    const genesis = genesisOf(input);
    checkRunnable(genesis.protocolVersion);
    const { genesisHash, firstEpoch, timeMs, members, validatorsHash } = genesis;
    const height = genesis.predecessor?.commitment.height ?? 0n;
    const cut = members.map(() => [0n, hexToBytes(zeroHash)]);
    const header = encode([firstEpoch, 0n, height, 0n, hexToBytes(hash("GENESIS_BLOCK", genesisHash)), timeMs, 0n, cut]);
    return {
      genesis_hash: genesisHash,
      network_id: genesis.networkId,
      validators_hash: validatorsHash,
      block_digest: hash("BLOCK", header),
    };
  }),

  extended_genesis: (input) => HANDLERS.genesis!(input),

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

  async protocol_signing({ seed, genesis_hash, epoch, kind, number, digest }) {
    const message = protocolSigningBytes(genesis_hash, BigInt(epoch), kind, BigInt(number), digest);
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
    return { binding: evmBinding(input.network_id, { validUntil: BigInt(input.valid_until), conditions }, legs) };
  },

  merkle_path: verifier(({ element, path }) => ({
    root: rootFromPath(hexToBytes(element), deserialize(merklePath, hexToBytes(path))),
  })),

  tree_proof: verifier(({ key, proof }) => {
    const { root, value } = openTreeProof(key, deserialize(treeProof, hexToBytes(proof)));
    return { root, value: formatValue(value) };
  }),

  commitment_certificate: verifier((input) => {
    const { genesisHash, members } = genesisOf(input);
    const certificate = deserialize(commitmentCertificate, hexToBytes(input.certificate));
    return { signers: verifyCertificate(genesisHash, 0n, members, certificate) };
  }),

  epoch_change: verifier((input) => {
    const light = follow(input);
    const epoch = light.nextEpoch;
    // The light client ignores an epoch that it has passed.
    ensure(epoch === light.genesis.firstEpoch + BigInt(input.changes.length), "a change is repeated");
    const seed = hash("EPOCH_SEED", light.genesis.genesisHash, epoch);
    return { epoch: Number(epoch), validators_hash: hashCommittee(epoch, light.getMembers(epoch)), seed };
  }),

  light_client: verifier((input) => {
    const { height, epoch } = openReceipt(follow(input), hexToBytes(input.receipt));
    return { height: String(height), epoch: Number(epoch) };
  }),

  successor: verifier((input) => {
    const light = follow(input);
    if (input.trust) {
      const successors = input.trust.successors.map((genesis: Hex) => genesisOf({ genesis }));
      light.startAfterUpgrades(successors, hexToBytes(input.trust.change));
    }
    for (const step of input.steps) {
      if (step.change) light.apply(hexToBytes(step.change));
      else light.follow(genesisOf(step), hexToBytes(step.certificate));
    }
    if (input.receipt) openReceipt(light, hexToBytes(input.receipt));
    return { genesis_hash: light.genesis.genesisHash };
  }),

  current_state: verifier((input) => {
    const light = follow(input);
    const states = input.files.map((file: Hex) => openState(light, hexToBytes(file)));
    light.checkCurrent(states.at(-1).timeMs, input.max_age_ms);
    return {};
  }),

  fork_detection: verifier((input) => {
    const light = follow(input);
    try {
      for (const file of input.files) openState(light, hexToBytes(file));
    } catch (error) {
      if (error instanceof ForkError) return { fork: true, evidence: error.evidence.map((file) => bytesToHex(file)) };
      throw error;
    }
    return { fork: false, evidence: [] };
  }),

  inclusion_proof: fileVerifier(openInclusion, describePosition),

  receipt_proof: fileVerifier(openReceipt, (receipt) => ({
    ...describePosition(receipt),
    status: { committed: "COMMIT", published: "PUBLISHED", ambiguous: "AMBIGUOUS", aborted: "ABORT" }[receipt.status],
    reason: receipt.reason,
    fee: String(receipt.fee),
    decided_height: String(receipt.decidedHeight),
  })),

  state_proof: fileVerifier(openState, ({ height, resolvedHeight, namespace, key, value }) => ({
    height: String(height),
    resolved_height: String(resolvedHeight),
    namespace,
    key,
    value: formatValue(value),
  })),

  list_proof: fileVerifier(openList, ({ height, namespace, leaves }) => ({
    height: String(height),
    namespace,
    leaves,
  })),

  absence_proof: fileVerifier(openAbsence, ({ height, namespaces }) => ({ height: String(height), namespaces })),


  effects_proof: fileVerifier(openEffects, ({ height, effects }) => ({
    height: String(height),
    transactions: effects.map(({ transactionHash }) => transactionHash),
  })),

  solvency_proof: fileVerifier(openSolvency, ({ asset, account, balances }) => ({
    asset,
    account,
    balances: balances.map(({ rollup, amount }) => ({ rollup, amount: String(amount) })),
  })),

  executor_certificate: fileVerifier(openAttestation, ({ digest, executors }) => ({
    attestation_digest: digest,
    executors,
  })),

  evidence: fileVerifier(verifyEvidence, ({ id, rule, signer }) => ({ evidence_id: id, rule, signer })),

  proof_request: verifier((input) => {
    const [height, epoch] = [input.request.height, input.request.epoch].map((n) => (n === undefined ? n : BigInt(n)));
    verifyProof(genesisOf(input), hexToBytes(input.file), { ...input.request, height, epoch });
    return {};
  }),

  directory_proof: verifier((input) => {
    const genesis = genesisOf(input);
    const amended = amendGenesis(genesis, hexToBytes(input.directory), openState(genesis, hexToBytes(input.file)));
    ensure(amended, "the directory is not the proven one");
    return { rollups: amended.rollups.map(({ name }) => name) };
  }),

  data_proof: verifier((input) => {
    const trusted = deserialize(commitment, hexToBytes(input.commitment));
    const proof = deserialize(dataProof, hexToBytes(input.proof));
    const publications = verifyData(proof, input.rollup, trusted, input.network_id);
    return { published: publications.map(describePublication) };
  }),

  block_stream: verifier((input) => {
    const light = follow(input);
    if (input.directory) light.genesis = { ...light.genesis, rollups: decodeDirectory(hexToBytes(input.directory)) };
    const stream = new BlockVerifier(light, BigInt(input.from), input.namespace);
    const blocks = (input.messages as Hex[]).flatMap((message) => stream.add(hexToBytes(message)));
    const final = blocks.map(({ height, leaves, publications }) => ({
      height: String(height),
      leaves,
      published: publications.map(describePublication),
    }));
    return { final };
  }),

  next_committee: verifier((input) => {
    const committees = verifyCommittees(follow(input), hexToBytes(input.proof), hexToBytes(input.validators));
    return { validators_hashes: committees.map(({ epoch, members }) => hashCommittee(epoch, members)) };
  }),

  share_allocation({ powers, keys }: { powers: number[]; keys: Hex[] }) {
    const allocation = allocateShares(
      powers.map((power, i) => ({ power: BigInt(power), encryptionKey: keys[i % keys.length]! })),
    );
    if (allocation === null) return { valid: false };
    const { counts, threshold } = allocation;
    return { valid: true, counts: counts.join(" "), threshold, digest: hashRecipients(allocation) };
  },

  pvss_encryption(input) {
    const data = encrypt(hexToBytes(input.message), input.label, input, hexToBytes(input.seed));
    const { createShare } = openCiphertext(data, input.label, input)!;
    const shares = (input.secret_keys as Hex[]).map((key, i) => bytesToHex(createShare(i, hexToBytes(key))));
    return { ciphertext: bytesToHex(data), shares };
  },

  pvss_verification: (input) => ({ valid: openCiphertext(hexToBytes(input.ciphertext), input.label, input) !== null }),

  pvss_decryption(input) {
    const { isValidShare, decrypt } = openCiphertext(hexToBytes(input.ciphertext), input.label, input)!;
    const shares = (input.shares as { index: number; share: Hex }[]).map((each) => ({
      ...each,
      share: hexToBytes(each.share),
    }));
    const valid = shares.map(({ index, share }) => isValidShare(index, share));
    const message = valid.every(Boolean) && shares.length >= input.threshold ? decrypt(shares) : null;
    return { valid, message: message && bytesToHex(message) };
  },
};
