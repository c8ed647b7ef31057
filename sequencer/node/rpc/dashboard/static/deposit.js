// Describes a deposit from the L1, which has no legs. Only its entry in the block says what it has paid.

import { addressLink } from "./dom.js";
import { formatGwei } from "./evm.js";
import { call, ifNotFound } from "./rpc.js";

/** An entry has the kind 1, the sender on the L1, the id of the rollup, the recipient and the amount in gwei (B5). */
const DEPOSIT_ENTRY = /^0x01(.{40})(.{8})(.{64})(.{16})$/;
const ETHEREUM_PADDING = "0".repeat(24);

/** Returns the title and the fields of a deposit, or null if the receipt is of another item or its block is pruned. */
export async function describeDeposit(status, { legs, ordered_at: ordered, status: outcome }) {
  if (legs || !ordered || outcome === "inadmissible") return null;
  const block = await call("seq_getBlock", { height: ordered.height, items: true }).catch(ifNotFound(null));
  const [, sender, id, recipient, amount] = block?.items?.[ordered.index].match(DEPOSIT_ENTRY) ?? [];
  if (!sender) return null;
  const [rollupId, gwei] = [Number(`0x${id}`), BigInt(`0x${amount}`)];
  const name = rollupId > 0 && block.rollups.find((each) => each.id === rollupId)?.rollup;
  const isEthereum = status.rollups.some((each) => each.name === name && each.evm_chain_id);
  const isPadded = recipient.startsWith(ETHEREUM_PADDING);
  const route = { Rollup: name || `unknown (id ${rollupId})`, "Sender on the L1": addressLink(`0x${sender}`) };
  // A message uses the same entry, with its hash in place of the recipient.
  if (isEthereum && !isPadded && gwei === 1n) return { title: "Message from the L1", fields: route };
  const address = isEthereum && isPadded ? recipient.slice(ETHEREUM_PADDING.length) : recipient;
  return { title: "Deposit", fields: { Amount: formatGwei(gwei), Recipient: addressLink(`0x${address}`), ...route } };
}
