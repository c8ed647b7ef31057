import type { Hex } from "viem";

/** A value or its encoding violates specs/core/objects.md. `path` names the field, as in `bundle.legs[0].signer`. */
export class MalformedError extends Error {
  override name = "MalformedError";
  constructor(
    readonly path: string,
    detail: string,
  ) {
    super(`${path}: ${detail}`);
  }
}

/** A well-formed proof is false, or proves something other than what was asked for. */
export class VerificationError extends Error {
  override name = "VerificationError";
}

/** The light client needs further epoch changes or an upgrade, or the epoch precedes its starting point. */
export class UnknownEpochError extends VerificationError {
  override name = "UnknownEpochError";
  constructor(
    readonly epoch: bigint,
    message = `the committee of epoch ${epoch} is not known`,
  ) {
    super(message);
  }
}

/** One committee has certified two histories, so more than a third of its power is faulty (E12). */
export class ForkError extends Error {
  override name = "ForkError";
  constructor(
    height: bigint,
    /** An evidence file against each validator that signed both. */
    readonly evidence: Uint8Array[],
  ) {
    super(`height ${height} has conflicting certificates; trust no result of this network until the fork is resolved`);
  }
}

/** The newest known committee may have withdrawn its stake, so its signatures prove nothing. */
export class TrustExpiredError extends Error {
  override name = "TrustExpiredError";
  constructor(epoch: bigint) {
    super(`trust in epoch ${epoch} has expired; pass a recent \`trust\`, as \`sequencer proof sync\` prints it`);
  }
}

/** The node has a genesis that the client cannot or must not follow, so the client sends it nothing more (U6). */
export class OutdatedGenesisError extends Error {
  override name = "OutdatedGenesisError";
  constructor(genesisHash: Hex, problem: string) {
    super(`the node follows another genesis of this network, ${genesisHash}, but ${problem}`);
  }
}

/** A node answered with an error. specs/extensions/rpc.md lists the codes and their `data`. */
export class RpcError extends Error {
  override name = "RpcError";
  constructor(
    readonly code: number,
    message: string,
    readonly data?: unknown,
  ) {
    super(message);
  }
}

/** A request got no JSON-RPC response. The node may have processed it. */
export class TransportError extends Error {
  override name = "TransportError";
}

/** The node gave up on a bundle. This is the node's word and has no proof. */
export class DroppedError extends Error {
  override name = "DroppedError";
  constructor(
    readonly id: Hex,
    readonly status: string,
    readonly reason: string,
  ) {
    super(`bundle ${id} is ${status}${reason ? `: ${reason}` : ""}`);
  }
}

/** The wait ended without an outcome. The bundle may have run or still run, so send the same one again, not a new one. */
export class NotFinalError extends Error {
  override name = "NotFinalError";
  constructor(
    readonly id: Hex,
    options?: ErrorOptions,
    details: string[] = [],
    summary = "is not final yet and may still commit",
  ) {
    super([`bundle ${id} ${summary}`, ...details].join("; "), options);
  }
}

/** An encrypted bundle was charged, but its plaintext did not run. `reason` is one of those in H9. */
export class DecryptionError extends Error {
  override name = "DecryptionError";
  constructor(
    readonly id: Hex,
    readonly reason: string,
  ) {
    super(`the plaintext of bundle ${id} did not run: ${reason}`);
  }
}

/** The simulation of a bundle of Ethereum transactions aborted. Nothing was sent. */
export class SimulationError extends Error {
  override name = "SimulationError";
  /** What the failed leg returned, which viem's `decodeErrorResult` decodes. */
  readonly revertData?: Hex;
  constructor(
    readonly reason: string,
    legs: { error?: string; revertData?: Hex }[],
  ) {
    const failed = legs.find(({ error }) => error);
    super(`${reason}: ${failed?.error ?? "aborted"}`);
    this.revertData = failed?.revertData;
  }
}

export function ensure(condition: unknown, message: string): asserts condition {
  if (!condition) throw new VerificationError(message);
}

/** Describes an object that was signed under another genesis than the client's. */
export const otherGenesis = (subject: string) =>
  `${subject} is from another network or genesis; after an upgrade, call syncEpochs()`;
