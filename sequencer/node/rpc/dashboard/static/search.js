// Shows the address, block or transaction that the URL's fragment names, so that every result has a link.

import { loadSignatures, showCustomError } from "./abi.js";
import { readTransactions } from "./chain.js";
import { code, formatNumber, hashLink, html, listFields, note, render, statusLabel, table } from "./dom.js";
import { blockLink, describeAccount, describeEvmBlock, describeEvmTransaction, listChains } from "./evm.js";
import { findFailedChain, isDiscarded, ranOnChains } from "./outcomes.js";
import { listTransactions } from "./overview.js";
import { describeFailure, explainReason } from "./reasons.js";
import { call } from "./rpc.js";
import { describeTrace } from "./trace.js";

/** A search that takes longer than this says that it is running. */
const PATIENCE_MS = 400;
const MAX_LISTED_TRANSACTIONS = 50;
const ETHEREUM_ADDRESS_LENGTH = 42;

export async function showSearchResult(chain, { shouldScroll = true } = {}) {
  const fragment = location.hash;
  const panel = document.getElementById("details");
  if (fragment.length < 2) {
    panel.hidden = true;
    return;
  }
  const show = (title, ...content) => {
    if (fragment !== location.hash) return;
    render("details", html("div", { class: "title" }, html("h2", {}, title), html("a", { href: "#" }, "Close")), content);
    panel.hidden = false;
    if (shouldScroll) panel.scrollIntoView({ block: "nearest" });
  };
  const timer = setTimeout(show, PATIENCE_MS, "Searching…");
  const result = await find(chain, fragment).catch((error) => ["Not found", error.message]);
  clearTimeout(timer);
  show(...result);
}

/** Returns a title followed by the content, or throws an Error that explains why there is no result. */
async function find(chain, fragment) {
  const query = decodeURIComponent(fragment.slice(1)).trim();
  const chains = listChains(chain.status ?? (await call("seq_status")));
  const names = chains.map(({ name }) => name);
  if (/^\d{1,15}$/.test(query)) return findHeight(names, Number(query));
  const [, name, number] = query.match(/^([^\s:]+)[\s:]+(\d{1,15}|latest)$/) ?? [];
  if (name) return findEvmBlock(names, name, number);
  const digits = query.toLowerCase().match(/^(?:0x)?([0-9a-f]{40}|[0-9a-f]{64})$/)?.[1];
  if (digits) return digits.length === 40 ? findAddress(names, `0x${digits}`) : findHash(chain, chains, `0x${digits}`);
  const example = names.length ? `, or a rollup and a block number such as “${names[0]} 7”` : "";
  throw new Error(`“${query}” is not a valid search. Enter an Ethereum address, a hash, a height${example}.`);
}

/** A height is easily mistaken for the number of an EVM block, so both the result and the error point to those. */
async function findHeight(names, height) {
  const links = names.map((name, index) => [index > 0 && ", ", blockLink(name, height, `${name} ${height}`)]);
  const hint = names.length > 0 && note("EVM chains number their blocks separately: ", links, ".");
  return [...(await describeBlock(height).catch((error) => ["Not found", error.message])), hint];
}

async function findEvmBlock(names, name, number) {
  if (!names.includes(name)) throw new Error(`“${name}” is not an embedded EVM rollup. This network has ${names.join(", ") || "none"}.`);
  const found = await describeEvmBlock(name, number === "latest" ? number : Number(number));
  if (!found) throw new Error(`${name} has no block ${number} yet.`);
  return found;
}

async function findAddress(names, address) {
  if (!names.length) throw new Error("This network has no embedded EVM rollup, and so no Ethereum addresses.");
  return ["Address", code(address), await Promise.all(names.map((name) => describeAccount(name, address)))];
}

async function findHash(chain, chains, hash) {
  const height = chain.heightsByDigest.get(hash);
  if (height) return describeBlock(height);
  await loadSignatures();
  // This method also finds a bundle by the hash of a leg or of a system transaction.
  const report = (chain.status ?? { rollups: chains }).rollups.some((each) => each.evm_chain_id) ? await call("seq_getRawBundle", [hash]) : null;
  // A wrapper is shown like any other bundle, with the verdict on each leg.
  if (report?.wrapperId) return describeTransaction(chains, await call("seq_getBundleReceipt", { id: report.wrapperId }), null);
  const isSystem = report?.legs.length > 0 && report.bundleHash !== hash && report.legs.every((leg) => leg.hash !== hash);
  const receipt = await call("seq_getBundleReceipt", { id: report?.bundleHash ?? hash });
  // The sequencer's log keeps the outcome of a transaction whose EVM block is gone.
  if (!report && chain.status?.revert_count && receipt.decided_at && receipt.legs?.[0]?.signer.length === ETHEREUM_ADDRESS_LENGTH) {
    return ["Discarded", `evm_revert or a reset has discarded the transaction ${hash}, so it has no effect.`];
  }
  if (receipt.status !== "unknown" && !isSystem) return describeTransaction(chains, receipt, report);
  for (const { name } of chains) {
    const block = await describeEvmBlock(name, hash);
    if (block) return block;
    const transaction = await describeEvmTransaction(chains, name, hash);
    if (transaction) return [`${isSystem ? "System transaction" : "Transaction"} on ${name}`, transaction];
  }
  throw new Error(`The node has no transaction or block ${hash}. Search for older blocks of the sequencer by height.`);
}

async function describeBlock(height) {
  const block = await call("seq_getBlock", { height });
  // The node may not know a committee from before an upgrade, and a recovery can replace one within its epoch.
  const committee = await call("seq_validators", { epoch: block.epoch }).catch(() => null);
  const isKnown = committee?.validators_hash === block.commitment.validators_hash;
  const getName = (index) => (isKnown ? committee.validators[index].name : `validator ${index}`);
  const leader = isKnown && getName(committee.leader_schedule[block.view % committee.leader_schedule.length]);
  const { transactions } = readTransactions(block);
  for (const pending of transactions.slice(0, MAX_LISTED_TRANSACTIONS).filter(({ status }) => status === "pending")) {
    const { status, reason } = await call("seq_getBundleReceipt", { id: pending.id }); // A later block may have decided it.
    Object.assign(pending, { status, reason });
  }
  const nodeStatus = await call("seq_status");
  const onChains = transactions.slice(0, MAX_LISTED_TRANSACTIONS).filter((transaction) => ranOnChains(nodeStatus, transaction));
  const isReverted = onChains.length > 0 && (await isDiscarded(nodeStatus, onChains[0]));
  for (const transaction of onChains) {
    if (isReverted) Object.assign(transaction, { status: "discarded", reason: "" });
    else transaction.failedChain = await findFailedChain(listChains(nodeStatus), transaction);
  }
  const fields = listFields({
    Hash: code(block.digest),
    Time: new Date(block.time_ms).toISOString(),
    View: leader ? `${block.view}, led by ${leader}` : `${block.view}`,
    Commitment: code(block.commitment.digest),
    "Signed by": block.certificate?.signers.map(getName).join(", "),
    Transactions: formatNumber(transactions.length),
  });
  return [`Sequencer block ${height}`, fields, transactions.length > 0 && listTransactions(transactions.slice(0, MAX_LISTED_TRANSACTIONS))];
}

async function describeTransaction(chains, receipt, report) {
  const failedChain = await findFailedChain(chains, receipt);
  const fields = listFields({
    Id: code(receipt.id),
    Status: [statusLabel(receipt.status), receipt.is_final && !Object.values(receipt.steps).includes("provisional") && " and final"],
    Steps: Object.entries(receipt.steps).map(([name, status]) => `${status ?? "no longer known"} on ${name}`).join(", "),
    Reason: receipt.reason && html("span", { title: receipt.reason }, explainReason(receipt.status, receipt.reason, failedChain)),
    Deadline: receipt.deadline,
    Fee: !report && receipt.fee, // Ethereum transactions pay for gas instead.
    Plaintext: receipt.plaintext_id && hashLink(receipt.plaintext_id),
    Origin: receipt.is_decrypted && "decrypted after its block was finalized",
  });
  const trace = await describeTrace(receipt);
  if (receipt.is_encrypted) return ["Encrypted bundle", fields, trace];
  const title = receipt.legs?.length > 1 ? "Bundle" : "Transaction";
  if (report) return [title, fields, trace, await Promise.all(report.legs.map((leg, index) => describeEvmLeg(chains, receipt, leg, index)))];
  const describeLeg = ({ reason, expected, actual }) => {
    if (reason) return html("span", { class: "failure" }, describeFailure(reason), expected && `; expected ${expected}, got ${actual}`);
    return { committed: "executed", aborted: "no effect" }[receipt.status];
  };
  const legs = receipt.legs?.map((leg) => [leg.index, html("span", { class: "name" }, leg.rollup), html("span", { class: "hash" }, code(leg.leg_hash)), describeLeg(leg)]);
  return [title, fields, trace, legs && table(["Leg", "Rollup", "Hash", "Result"], legs)];
}

async function describeEvmLeg(chains, receipt, { hash, status, error, revertData }, index) {
  const { rollup } = receipt.legs[index];
  const result = {
    succeeded: receipt.status === "committed" ? statusLabel("committed", "succeeded") : statusLabel("undone", "succeeded, then undone"),
    failed: statusLabel("aborted", "failed"),
    skipped: statusLabel("skipped", "did not run"),
  }[status];
  const heading = html("h3", {}, receipt.legs.length > 1 ? `Leg ${index} on ${rollup}` : `On ${rollup}`, result);
  const details = (await describeEvmTransaction(chains, rollup, hash)) ?? listFields({ Hash: code(hash) });
  const isOpen = receipt.status !== "aborted" || status === "failed";
  const customError = showCustomError(revertData);
  const failure = error && html("p", { class: "failure" }, customError ? ["execution reverted: ", customError] : error);
  return html("article", {}, html("details", { open: isOpen && "" }, html("summary", {}, heading), failure, details));
}
