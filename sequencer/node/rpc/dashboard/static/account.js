// Describes an account of the sequencer, which is an Ed25519 key with a fee balance and assets on rollups.

import { addressCode, addressLink, formatNumber, html, listFields, table } from "./dom.js";
import { formatGwei } from "./evm.js";
import { noteFailure } from "./failures.js";
import { call, ifNotFound } from "./rpc.js";

const formatAmount = (amount) => formatNumber(BigInt(amount));

/** Returns the named accounts of a devnet. Any other network has none. */
export const listNamedAccounts = () => call("dev_accounts").catch(ifNotFound([]));

export const accountLink = (address, name) => [name && `${name} `, addressLink(address)];

/**
 * Returns the title and content for an address that is no transaction or block, or null if it has no balance, has sent
 * nothing and has no stake.
 */
export async function describeSequencerAccount(status, address) {
  const names = status.rollups.filter((rollup) => !rollup.evm_chain_id).map(({ name }) => name);
  const [account, { stakes }, named, ...results] = await Promise.all([
    call("seq_getAccount", { address }),
    call("seq_getStakes"),
    listNamedAccounts(),
    ...names.map((rollup) => call("seq_getBalances", { rollup, address }).catch((error) => error)),
  ]);
  const rows = results.flatMap(({ balances = {} }, index) =>
    Object.entries(balances).map(([asset, amount]) => [html("span", { class: "name" }, names[index]), asset, asset === "eth" ? formatGwei(amount) : formatAmount(amount)]));
  const stake = stakes.find((each) => each.account === address);
  const missing = results.flatMap((result, index) => (result instanceof Error ? noteFailure(`The balances on ${names[index]} are missing`, result) : []));
  if (!rows.length && !stake && account.fee_balance === "0" && !account.sequences.some(Boolean)) {
    return missing.length ? ["Unknown", `The node has no transaction or block ${address}, but this may be an account with funds.`, missing] : null;
  }
  const fields = listFields({
    Name: named.find((each) => each.address === address)?.name ?? stake?.name,
    Address: addressCode(address),
    "Fee balance": formatAmount(account.fee_balance),
    Stake: stake && formatAmount(stake.bonded),
  });
  return ["Account", fields, rows.length > 0 && table(["Rollup", "Asset", "Balance"], rows), missing];
}
