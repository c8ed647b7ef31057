/** Verifies the messages of the WebSocket route `/blocks` (specs/extensions/rpc.md, "Block stream" and "Verifying finality"). */
import { hexToBytes, type Hex } from "viem";
import { commitmentCertificate } from "./certificates.js";
import { commitment, hashCommitment } from "./commitment.js";
import { namespaceEntry } from "./chain.js";
import * as c from "./codec.js";
import { dataProof, verifyData, type Publication } from "./data.js";
import { ensure, RpcError, UnknownEpochError, otherGenesis } from "./errors.js";
import { hashCommittee } from "./genesis.js";
import type { LightClient } from "./light.js";
import { listRoot } from "./merkle.js";
import { outcomeLeaf, readOutcome, type Outcome } from "./receipts.js";

/** These bound the memory that a node can occupy by withholding certificates. */
const MAX_UNCERTIFIED_BLOCKS = 4096;
const MAX_UNCERTIFIED_BYTES = 64 * 1024 * 1024;

const blockMessage = c.struct({
  commitment,
  certificate: c.nullable(commitmentCertificate),
  entries: c.list(c.anyBytes),
  leaves: c.list(c.anyBytes, Infinity),
  outcomes: c.list(outcomeLeaf, Infinity),
  // No root covers this report, so it is not passed on.
  undecided: c.list(c.struct({ position: c.u32, status: c.uint(4, 3), reason: c.text(1024) }), Infinity),
  data: c.nullable(dataProof),
});
const streamMessage = c.union({ error: [0n, c.struct({ response: c.anyBytes })], block: [2n, blockMessage] });

/** A block that a verified certificate covers. */
export interface FinalBlock {
  height: bigint;
  timeMs: bigint;
  /** All leaves of the followed namespace, in order. They include duplicate, inadmissible and aborted items. */
  leaves: Hex[];
  /** Every outcome that was decided at this height, on any rollup. */
  outcomes: Outcome[];
  /** If a data rollup is followed, everything that it published at this height (A23). */
  publications: Publication[];
}

/** Checks the consecutive messages of one connection. After an error, start another verifier at `nextHeight`. */
export class BlockVerifier {
  #uncertified: FinalBlock[] = [];
  #uncertifiedBytes = 0;
  #parent?: Hex;
  #nextHeight: bigint;

  /** `from` and `namespace` are those of the URL. The namespace is a rollup's id, or 0 for the list of all items. */
  constructor(
    readonly light: LightClient,
    from = 1n,
    readonly namespace = 0,
  ) {
    this.#nextHeight = from;
  }

  /** The first height that is not final yet. */
  get nextHeight(): bigint {
    return this.#nextHeight;
  }

  /**
   * Returns the blocks that a message makes final, which are none unless it has a certificate.
   *
   * @throws UnknownEpochError if the light client has to follow epoch changes or an upgrade. Then add the message again.
   * @throws RpcError if the message is the node's error.
   * @throws VerificationError or MalformedError if the message is false.
   */
  add(data: Uint8Array): FinalBlock[] {
    const message = c.deserialize(streamMessage, data, "message");
    if (message.kind === "error") {
      const { error } = JSON.parse(new TextDecoder().decode(hexToBytes(message.response)));
      throw new RpcError(error.code, error.message, error.data);
    }
    const { commitment: header, certificate, leaves } = message;
    const { height, timeMs, epoch } = header;
    ensure(height === this.#nextHeight + BigInt(this.#uncertified.length), `block ${height} is not the next one`);
    if (header.genesisHash !== this.light.getGenesis(epoch).genesisHash) {
      throw new UnknownEpochError(epoch, otherGenesis("the block"));
    }
    ensure(
      header.validatorsHash === hashCommittee(epoch, this.light.getMembers(epoch)),
      "the block has another committee",
    );
    ensure(header.parent === (this.#parent ?? header.parent), `block ${height} does not extend the previous one`);
    this.#verifyRoots(message);
    const outcomes = message.outcomes.map((leaf) => readOutcome(this.light, epoch, leaf, null));
    const block = { height, timeMs, leaves, outcomes, publications: this.#listPublications(message) };
    if (certificate === null) {
      this.#uncertifiedBytes += data.length;
      const hasRoom =
        this.#uncertified.length < MAX_UNCERTIFIED_BLOCKS && this.#uncertifiedBytes <= MAX_UNCERTIFIED_BYTES;
      ensure(hasRoom, "too many blocks lack a certificate");
    } else this.light.accept(header, certificate);
    this.#uncertified.push(block);
    this.#parent = hashCommitment(header);
    if (certificate === null) return [];
    [this.#nextHeight, this.#uncertifiedBytes] = [height + 1n, 0];
    return this.#uncertified.splice(0);
  }

  #verifyRoots({ commitment: { batchRoot, outcomeRoot }, entries, leaves, outcomes }: c.Decoded<typeof blockMessage>) {
    ensure(listRoot(entries) === batchRoot, "the entries do not match the batch root");
    const decoded = entries.map((entry) => c.deserialize(namespaceEntry, hexToBytes(entry), "entry"));
    const own = decoded.find(({ namespace }) => namespace === this.namespace);
    ensure(own ? own.root === listRoot(leaves) : leaves.length === 0, "the leaves do not match their entry");
    const encoded = outcomes.map((outcome) => c.serialize(outcomeLeaf, outcome));
    ensure(listRoot(encoded) === outcomeRoot, "the outcomes do not match the outcome root");
  }

  #listPublications({ commitment: header, data }: c.Decoded<typeof blockMessage>): Publication[] {
    const rollup = this.light.genesis.rollups.find(({ id }) => id === this.namespace);
    if (rollup?.vm !== "data" || header.height < (rollup.firstHeight ?? 0n)) return [];
    ensure(data, `block ${header.height} lacks its data proof`);
    return verifyData(data, this.namespace, header, this.light.genesis.networkId);
  }
}
