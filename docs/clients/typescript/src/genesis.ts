/** The genesis, which is all that a client has to trust (specs/objects.md, "Genesis"). */
import type { Hex } from "viem";
import * as c from "./codec.js";
import { hash, isPrimeOrderKey, SIGNATURE_SCHEME } from "./crypto.js";
import { MAX_U64 } from "./encoding.js";

const label = c.text(1024);
const memberKey = c.refine(c.publicKey, isPrimeOrderKey, "a canonical point of the prime-order group");
const member = { name: label, publicKey: memberKey, power: c.bigUint(1n, MAX_U64) };
const validator = c.struct({ ...member, votesHost: label, dataHost: label, openHost: label });

const rollup = c.refine(
  c.struct({
    id: c.uint(0xffff_ffff, 1),
    name: label,
    vm: label,
    kind: c.pattern(/^(embedded|external)$/) as c.Codec<"embedded" | "external">,
    state: c.ascending(c.list(c.stateEntry), (entry) => entry.key),
    executors: c.ascending(c.list(c.struct({ name: label, publicKey: memberKey }), 16), (executor) => executor.name),
    evmChainId: c.u64,
    plugin: c.nullable(c.struct({ version: c.anyValue, hasTransfers: c.bool })),
  }),
  ({ kind, executors }) => (kind === "external") === executors.length > 0,
  "external with executors, or embedded without",
);

const genesis = c.struct({
  name: label,
  timeMs: c.u64,
  signatureScheme: c.literal(SIGNATURE_SCHEME),
  validators: c.list(validator, 128, 1),
  rollups: c.ascending(c.list(rollup), ({ id }) => id),
  feeBalances: c.ascending(c.list(c.struct({ account: c.publicKey, amount: c.u64 })), ({ account }) => account),
  // No parameter affects what a client builds or verifies.
  parameters: c.list(c.anyValue),
});

export type Rollup = c.Decoded<typeof rollup>;
export type Genesis = c.Decoded<typeof genesis> & {
  chainId: Hex;
  validatorsHash: Hex;
  /** The least voting power of a quorum (G1). */
  quorumPower: bigint;
};

/** Decodes the bytes of `genesis.bin` or `seq_genesis`. Throws a MalformedError if they are invalid. */
export function decodeGenesis(data: Uint8Array): Genesis {
  const fields = c.deserialize(genesis, data, "genesis");
  const { validators, rollups } = fields;
  const keys = [...validators, ...rollups.flatMap(({ executors }) => executors)].map(({ publicKey }) => publicKey);
  c.check(new Set(keys).size === keys.length, "genesis", "free of repeated validator and executor keys");
  const committee = c.struct({ epoch: c.u64, members: c.list(c.struct({ ...member, publicKey: c.publicKey })) });
  const totalPower = validators.reduce((sum, { power }) => sum + power, 0n);
  return {
    ...fields,
    chainId: hash("GENESIS", data),
    validatorsHash: hash("VALIDATORS", c.serialize(committee, { epoch: 0n, members: validators })),
    quorumPower: totalPower - (totalPower - 1n) / 3n,
  };
}

/** The namespace of fee balances, sequence numbers and system items (A27). */
export const SYSTEM = "system";

/** Returns the rollup with this name. The error for an unknown name refers to `path`. */
export function getRollup({ rollups }: Genesis, name: string, path = "rollup"): Rollup {
  const found = rollups.find((candidate) => candidate.name === name);
  c.check(found, path, `one of ${rollups.map((candidate) => candidate.name).join(", ")}`);
  return found;
}

/** Returns the id of a rollup, or 0 for `system`. */
export const getNamespace = (network: Genesis, name: string, path?: string) =>
  name === SYSTEM ? 0 : getRollup(network, name, path).id;
