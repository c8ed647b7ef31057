/** Encrypts a signed item so that the validators can read it only after its position is final (H4, H5, H11). */
import { bytesToHex, hexToBytes, size, type Hex } from "viem";
import { DEFAULT_MAX_PRICE, type Prices } from "./builder.js";
import { signBundle, type Bundle } from "./bundle.js";
import { isClosing } from "./commitment.js";
import { chain, verifyChain } from "./chain.js";
import * as c from "./codec.js";
import { estimateAdmission, estimateEncryption, estimateWaiting, hiddenGas, totalCost } from "./costs.js";
import { hash, type Account } from "./crypto.js";
import { ensure } from "./errors.js";
import { signEvmBundle, type EvmBundle } from "./evm.js";
import { hashCommittee, memberList, type Genesis, type Member } from "./genesis.js";
import type { ItemIdentity, SignedBundle } from "./item.js";
import type { LightClient } from "./light.js";
import { allocateShares, encrypt, hashRecipients } from "./pvss.js";

const MIN_PADDED_BYTES = 512;
/** Transfers of ether and of tokens, and most single swaps, all declare this much. */
const MIN_DECLARED_GAS = 2n ** 17n;

const slotFields = { payer: c.publicKey, nonceKey: c.uint(15), sequence: c.u64 };
const markerPreimage = c.struct(slotFields);
const labelPreimage = c.struct({ ...slotFields, validFrom: c.u64, validUntil: c.u64, gas: c.u64 });

/** The public fields of an encrypted bundle. */
export type PublicFields = Pick<Bundle, "payer" | "nonceKey" | "sequence" | "validFrom" | "validUntil"> & {
  maxPrice?: number;
};

/** An encrypted bundle, as plain JSON. Keep `plaintext` secret until `signed` is final, because its id can confirm a guess. */
export interface EncryptedBundle {
  signed: SignedBundle;
  plaintext: ItemIdentity;
}

export interface Committee {
  epoch: bigint;
  members: Member[];
}

/** Verifies the `proof` and `validators` of `seq_getNextCommittee`, and returns the committees to encrypt for. */
export function verifyCommittees(light: LightClient, proof: Uint8Array, validators: Uint8Array): Committee[] {
  const certified = c.deserialize(chain, proof, "proof");
  const recent = verifyChain(light, certified);
  const { epoch } = recent;
  const next = { epoch: epoch + 1n, members: c.deserialize(memberList, validators, "validators") };
  ensure(
    hashCommittee(next.epoch, next.members) === recent.nextValidatorsHash,
    "the next validators are not certified",
  );
  ensure(
    certified.certificate.epoch === epoch && light.nextEpoch <= next.epoch,
    `epoch ${epoch} has ended; ask another node`,
  );
  light.checkCurrent(recent.timeMs);
  return isClosing(recent) || light.nextEpoch > epoch ? [next] : [{ epoch, members: light.getMembers(epoch) }, next];
}

/** Hides an item's exact length by padding it to a power of two. */
function pad(item: Uint8Array): Uint8Array {
  const padded = new Uint8Array(Math.max(MIN_PADDED_BYTES, 2 ** (32 - Math.clz32(item.length))));
  padded.set(item);
  padded[item.length] = 0x80;
  return padded;
}

async function seal(
  networkId: Hex,
  { item, ...plaintext }: SignedBundle,
  fields: PublicFields,
  gas: bigint,
  accounts: Account[],
  committees: Committee[],
): Promise<EncryptedBundle> {
  const label = hash("ENCRYPTION_LABEL", networkId, c.serialize(labelPreimage, { ...fields, gas }, "bundle"));
  const distinct = new Map(
    committees.map(({ epoch, members }) => {
      const recipients = allocateShares(members);
      c.check(recipients, "bundle", `sent in the clear, because a validator of epoch ${epoch} has no encryption key`);
      return [hashRecipients(recipients), recipients];
    }),
  );
  const [message, seed] = [pad(hexToBytes(item)), crypto.getRandomValues(new Uint8Array(32))];
  const entries = [...distinct.values()].map((recipients) => bytesToHex(encrypt(message, label, recipients, seed)));
  const { payer, nonceKey, sequence, validFrom, validUntil } = fields;
  const operations = [{ name: "decrypt", arguments: [gas] }];
  const legs = [{ rollup: 0, signer: payer, conditions: [], operations, access: null, entries }];
  const bundle = {
    networkId,
    payer,
    nonceKey,
    sequence,
    validFrom,
    validUntil,
    deps: [],
    legs,
    noWait: false,
    noVerdict: false,
    maxPrice: fields.maxPrice ?? DEFAULT_MAX_PRICE,
  };
  return { signed: await signBundle(bundle, accounts), plaintext };
}

/** The fields that the checks read from the results of `seq_getAccount`, `seq_status` and `seq_getDirectory`. */
type PayerReport = { height: number; time_ms: number; fee_balance: string; prices: Prices };
type RollupReports = {
  rollups: { name: string; is_suspended?: boolean; awaits_first_roots?: boolean }[];
  warnings?: Record<string, string>;
};
type Ask = <T>(method: string, params?: object) => Promise<T>;

/**
 * Throws a MalformedError if a plaintext would be revealed without running, according to a node's state (H11).
 *
 * The requests are the same for every plaintext, so that they tell the node nothing about it.
 */
export async function checkSendable(genesis: Genesis, bundle: Bundle, { signed }: EncryptedBundle, ask: Ask) {
  const payer = await ask<PayerReport>("seq_getAccount", { address: bundle.payer });
  // An encrypted bundle that does not accept its own prices stays secret, and a node says why.
  const encryption = estimateEncryption(genesis, bundle.sequence, size(signed.item), roundGas(genesis, hiddenGas(genesis, bundle)));
  const fee = totalCost(genesis, estimateAdmission(genesis, bundle), payer.prices, bundle.maxPrice);
  const deposit = totalCost(genesis, estimateWaiting(genesis, bundle), payer.prices, bundle.maxPrice);
  const needed = totalCost(genesis, encryption, payer.prices) + fee + deposit;
  const funds = `an account with a fee balance of ${needed} for both fees and a deposit of ${deposit}, but it has ${payer.fee_balance}`;
  c.check(BigInt(payer.fee_balance) >= needed, "bundle.payer", funds);
  checkWindows(bundle, payer);
  await checkExecutors(genesis, bundle, ask);
}

/** Refuses a plaintext whose condition on the block's time or height would fail in the next block (A10). */
function checkWindows({ legs }: Bundle, payer: PayerReport): void {
  const [nowMs, height] = [BigInt(Math.max(Date.now(), payer.time_ms)), BigInt(payer.height) + 1n];
  legs.forEach(({ conditions }, i) => {
    const isClosed = conditions.some(
      (each) => (each.kind === "timeWindow" && each.lowMs > nowMs) || (each.kind === "heightWindow" && (height < each.low || height > each.high)),
    );
    c.check(!isClosed, `bundle.legs[${i}]`, "sent within its windows, or it is revealed without running");
  });
}

/** Refuses a plaintext that needs a rollup on which it would abort at once or time out (A13b, A53). */
async function checkExecutors(genesis: Genesis, bundle: Bundle, ask: Ask) {
  if (!genesis.rollups.some(({ kind }) => kind === "external")) return;
  const [status, directory] = await Promise.all([ask<RollupReports>("seq_status"), ask<RollupReports>("seq_getDirectory")]);
  bundle.legs.forEach((leg, i) => {
    const sends = leg.operations.filter(({ name }) => name === "send").map((send) => Number(send.arguments[0]));
    for (const { id, name } of genesis.rollups.filter(({ id }) => id === leg.rollup || sends.includes(id))) {
      const needsVerdict = id === leg.rollup && !bundle.noVerdict;
      const isSuspended = status.rollups.some((rollup) => rollup.name === name && rollup.is_suspended);
      // Only a timeout suspends a rollup, so an idle one can be dead without that.
      const isUnresponsive = needsVerdict && (isSuspended || `roots_overdue:${name}` in (status.warnings ?? {}));
      const isNew = directory.rollups.some((rollup) => rollup.name === name && rollup.awaits_first_roots);
      c.check(!isUnresponsive && !isNew, `bundle.legs[${i}]`, `sent once the executors of ${name} are back, or it is revealed without running`);
    }
  });
}

/** Signs a bundle and encrypts it for verified committees. `accounts` are those of `signBundle`. */
export async function encryptBundle(genesis: Genesis, bundle: Bundle, accounts: Account[], committees: Committee[]) {
  const external = genesis.rollups.filter(({ kind }) => kind === "external").map(({ id }) => id);
  const touchesExternal = bundle.legs.some(({ rollup }) => external.includes(rollup));
  bundle.legs.forEach(({ rollup, access }, i) => {
    // The network would charge for the encrypted bundle before it could find this fault.
    const target = genesis.rollups.find(({ id }) => id === rollup);
    const runsLate = target?.evmChainId && target.kind === "embedded" && (touchesExternal || !bundle.noWait);
    c.check(target && !runsLate, `bundle.legs[${i}].rollup`, "neither system nor an embedded EVM rollup if it can wait");
    // A leg with unknown keys cannot wait, so a busy key would reveal the bundle without running it (A26).
    const hasUnknownKeys = target.plugin && target.kind === "embedded" && !access;
    c.check(!hasUnknownKeys || bundle.noWait, `bundle.legs[${i}].access`, "given for an encrypted plug-in leg without noWait");
  });
  const deadlines = bundle.legs
    .flatMap((leg) => leg.conditions)
    .flatMap((condition) => (condition.kind === "timeWindow" ? [(condition.highMs - 999n) / 1000n] : []));
  const gas = hiddenGas(genesis, bundle);
  const fields = limitValidity(bundle, deadlines);
  return seal(genesis.networkId, await signBundle(bundle, accounts), fields, roundGas(genesis, gas), accounts, committees);
}

/** Lets an encrypted bundle expire in secret before its plaintext does. A node could otherwise hold it back to reveal that. */
function limitValidity(fields: PublicFields, deadlines: bigint[]): PublicFields {
  return { ...fields, validUntil: deadlines.reduce((a, b) => (a < b ? a : b), fields.validUntil) };
}

/** Returns the access list key that binds an Ethereum transaction to a payer's sequence number (H5). */
export const payerMarker = (genesis: Genesis, fields: PublicFields) =>
  hash("PAYER_MARKER", genesis.networkId, c.serialize(markerPreimage, fields, "bundle"));

function roundGas(genesis: Genesis, needed: bigint): bigint {
  const limit = BigInt(genesis.parameters.evmMaxItemGas);
  c.check(needed <= limit, "bundle.legs", `split, because they need ${needed} gas and at most ${limit} can be declared`);
  let declared = needed && MIN_DECLARED_GAS;
  while (declared < needed) declared *= 2n;
  return declared < limit ? declared : limit;
}

/** Signs Ethereum transactions that are valid only inside the encrypted bundle with these fields, and encrypts them. */
export async function encryptEvmBundle(
  genesis: Genesis,
  bundle: EvmBundle,
  fields: PublicFields,
  payer: Account,
  committees: Committee[],
) {
  const signed = await signEvmBundle(genesis, bundle, payerMarker(genesis, fields));
  const needed = bundle.legs.reduce((sum, { gas }) => sum + gas, 0n);
  return seal(genesis.networkId, signed, limitValidity(fields, [bundle.validUntil]), roundGas(genesis, needed), [payer], committees);
}
