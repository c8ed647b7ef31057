// Asks a node what the sequencer's blocks do not say about the outcome of a transaction.

import { callChain, listChains } from "./evm.js";
import { call } from "./rpc.js";

/** Returns whether a transaction of a block ran only on embedded EVM rollups. `status` is a result of seq_status. */
export function ranOnChains(status, transaction) {
  const names = listChains(status).map(({ name }) => name);
  return !["inadmissible", "duplicate"].includes(transaction.status) && transaction.rollups.length > 0 && transaction.rollups.every((name) => names.includes(name));
}

/** Returns whether a commit may have needed no verdict, which only its receipt tells. Such a bundle has one, external rollup. */
export const mayBePublished = (status, { status: outcome, rollups }) =>
  outcome === "committed" && rollups.length === 1 && status.rollups.some(({ name, kind }) => name === rollups[0] && kind === "external");

/** Returns whether evm_revert or a reset has discarded such a transaction. It may since have run again at another height. */
export async function isDiscarded(status, { id, height }) {
  if (!status.revert_count) return false;
  const report = await call("seq_getRawBundle", [id]);
  return Number(report?.height) !== height;
}

/** Returns the name of the other chain on which a leg's revert began, if there is one and the node can tell. */
export async function findFailedChain(chains, { id, reason }) {
  const [, name, index] = reason?.match(/^NO:([^:]+):REVERT@legs\[(\d+)\]$/) ?? [];
  if (!chains.some((chain) => chain.name === name)) return undefined;
  try {
    const { legs } = await call("seq_getRawBundle", [id]);
    const { failedChainId } = await callChain(name, "eth_getTransactionReceipt", legs[index].hash);
    return chains.find((chain) => Number(chain.evm_chain_id) === Number(failedChainId))?.name;
  } catch {
    return undefined; // The outcome's own reason is still true.
  }
}
