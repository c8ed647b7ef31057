// Shows the address, block or transaction that the URL's fragment names, so that every result has a link.

import { loadSignatures, showCustomError } from "./abi.js";
import { askAllNodes, nameNodes, noteElsewhere, reportAbsence } from "./absence.js";
import { accountLink, describeSequencerAccount, listNamedAccounts } from "./account.js";
import { addChecksums, Mistyped, verifyChecksum } from "./addresses.js";
import { readDecisions, readTransactions } from "./chain.js";
import { describeDeposit } from "./deposit.js";
import { addressCode, code, formatNumber, hashLink, html, listFields, note, noteOmitted, render, searchUrl, shortened, statusLabel, table } from "./dom.js";
import { blockLink, describeAccount, describeAttempt, describeEvmBlock, describeEvmTransaction, describeWaitingTransaction, listAllChains, listChains } from "./evm.js";
import { noteFailure } from "./failures.js";
import { findFailedChain, isDiscarded, mayBePublished, ranOnChains } from "./outcomes.js";
import { listTransactions } from "./overview.js";
import { explainReason, reasonLabel } from "./reasons.js";
import { call, ifNotFound, NotFound, repeat } from "./rpc.js";
import { describeStatus, describeTrace, describeWait, fetchTrace, listLegLines } from "./trace.js";

/** A search that takes longer than this says that it is running. */
const PATIENCE_MS = 400;
const PARTIAL_RESULT_MS = 1000;
/** The pause between the updates of a result grows with the time that one takes, so that a costly result loads no node. */
const MIN_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 10_000;
const PAUSE_FACTOR = 4;
const MAX_LISTED_TRANSACTIONS = 50;
const MAX_TRACED_TRANSACTIONS = 16;
const ETHEREUM_ADDRESS_LENGTH = 42;
const HASH_LENGTH = 66;

/** Names a result by a query that needs nothing from the page's memory, so that its link survives a reload. */
class Redirect {
  constructor(query) {
    this.url = searchUrl(query);
  }
}

const panel = document.getElementById("details");
/** The search that is running. An earlier one must not replace its result. */
let running;

/** Opens the result that the fragment names, and moves the focus to it. */
export async function showSearchResult(chain) {
  running = undefined;
  if (location.hash.length < 2) {
    panel.hidden = true;
    return;
  }
  let isShown = false;
  await runSearch(chain, PATIENCE_MS, (...content) => {
    if (!isShown) render("details"); // Nothing that the reader has collapsed carries over from the previous result.
    renderResult(...content);
    if (isShown) return;
    isShown = true;
    panel.hidden = false;
    panel.focus({ preventScroll: true });
    panel.scrollIntoView({ block: "nearest" });
  });
}

/** Repeats the search of the open result forever. */
export function followSearchResult(chain) {
  repeat(async () => {
    const startedAt = performance.now();
    if (!panel.hidden && !running) await runSearch(chain, MAX_PAUSE_MS, renderResult);
    return Math.min(MAX_PAUSE_MS, Math.max(MIN_PAUSE_MS, PAUSE_FACTOR * (performance.now() - startedAt)));
  }, MIN_PAUSE_MS);
}

function renderResult(title, ...content) {
  render("details", html("div", { class: "title" }, html("h2", {}, title), html("a", { href: "#" }, "Close")), content);
}

/** Passes a title and the content to `show`. After `patienceMs`, it first passes what it has so far. */
async function runSearch(chain, patienceMs, show) {
  const search = (running = {});
  const startedAt = performance.now();
  const showPartial = (content) => running === search && performance.now() - startedAt >= patienceMs && show("Searching…", content);
  const timer = setTimeout(showPartial, patienceMs + 1);
  const query = new URLSearchParams(`query=${location.hash.slice(1)}`).get("query").trim();
  const result = await find(chain, query, showPartial).then(finish).catch(describeError);
  clearTimeout(timer);
  if (running !== search) return;
  running = undefined;
  if (result instanceof Redirect) location.replace(result.url);
  else show(...result);
}

const finish = async (found) => (found instanceof Redirect ? found : [found[0], await addChecksums(found.slice(1))]);

function describeError(error) {
  if (error instanceof Mistyped) return ["Mistyped", error.message];
  return error instanceof NotFound ? ["Not found", error.message] : ["Unavailable", noteFailure("The request failed", error)];
}

/** Returns a title followed by the content, or a `Redirect`. Throws a `NotFound` if the query can name nothing. */
async function find(chain, query, showPartial) {
  await verifyChecksum(query);
  const status = chain.status ?? (await call("seq_status"));
  const names = listChains(status).map(({ name }) => name);
  const text = query.toLowerCase().replace(/(?<=\d),(?=\d{3}\b)/g, ""); // The page groups the digits of numbers.
  if (/^\d{1,15}$/.test(text)) return findHeight(chain, names, Number(text));
  const [, name, number] = text.match(/^([^\s:]+)[\s:]+(\d{1,15}|latest)$/) ?? [];
  if (name) return findEvmBlock(chain, listChains(status), name, number);
  const digits = text.match(/^(?:0x)?([0-9a-f]{4,64})(?:…|\.\.\.)?$/)?.[1];
  if (digits) return findHex(chain, status, `0x${digits}`, showPartial);
  const account = (await listNamedAccounts()).find((each) => each.name === text);
  if (account) return findHash(chain, status, account.address);
  const example = names.length ? `, or a rollup and a block number such as “${names[0]} 7”` : "";
  throw new NotFound(`“${query}” is not a valid search. Enter an address, an id or its first digits, a height${example}.`);
}

/** Finds an address or a hash, which may be shortened. */
async function findHex(chain, status, hex, showPartial) {
  if (hex.length === ETHEREUM_ADDRESS_LENGTH) return findAddress(status, hex, showPartial);
  if (hex.length === HASH_LENGTH) return findHash(chain, status, hex);
  const [own, named, { found, silent }] = await Promise.all([
    call("seq_findIds", { prefix: hex }).catch((error) => error),
    listNamedAccounts().catch((error) => error),
    askAllNodes(chain, [{ method: "seq_findIds", params: [hex] }]),
  ]);
  const failure = [own, named].find((answer) => answer instanceof Error);
  const local = failure ? [] : [...own, ...named.map(({ address }) => address)];
  const known = [...local, ...found.flatMap(({ result }) => result), ...shortened, ...chain.heightsByDigest.keys()];
  const matches = [...new Set(known.filter((each) => each.startsWith(hex)))];
  if (!matches.length && failure) throw failure;
  if (!matches.length) return reportAbsence(`No known id starts with ${hex}. Enter an address in full.`, silent);
  if (matches.length === 1) return new Redirect(matches[0]);
  const links = matches.slice(0, MAX_LISTED_TRANSACTIONS).map((match) => html("div", {}, html("a", { href: searchUrl(match) }, code(match))));
  return ["Several matches", links, note("There may be others. Enter more digits to narrow the search.")];
}

/** A height is easily mistaken for the number of an EVM block, so both the result and the error point to those. */
async function findHeight(chain, names, height) {
  const links = names.map((name, index) => [index > 0 && ", ", blockLink(name, height, `${name} ${height}`)]);
  const hint = names.length > 0 && note("EVM chains number their blocks separately: ", links, ".");
  if (height === 0) return ["Not found", "The first block of the sequencer has height 1.", hint];
  const read = { method: "seq_getBlock", params: [height] };
  return [...(await describeBlock(chain, height).catch((error) => findBlockElsewhere(chain, `Sequencer block ${height}`, read, error))), hint];
}

async function findEvmBlock(chain, chains, name, number) {
  const rollup = chains.find((each) => each.name === name);
  if (!rollup) throw new NotFound(`“${name}” is not an embedded EVM rollup. This network has ${chains.map((each) => each.name).join(", ") || "none"}.`);
  const isLatest = number === "latest";
  const read = { method: "eth_getBlockByNumber", params: [isLatest ? number : `0x${Number(number).toString(16)}`, false], rollup };
  const askOthers = (error) => findBlockElsewhere(chain, `Block ${number} of ${name}`, read, error);
  return describeEvmBlock(name, isLatest ? number : Number(number)).then((found) => found ?? askOthers(new NotFound(`The node has no block ${number} of ${name}.`)), askOthers);
}

/** `error` says why the page's node has not shown the block. */
async function findBlockElsewhere(chain, title, read, error) {
  if (!(error instanceof NotFound)) throw error;
  const { found, silent } = await askAllNodes(chain, [read]);
  return found.length ? [title, noteElsewhere(found)] : reportAbsence(error.message, silent);
}

/** Describes an address on all chains. While one is slow to answer, `showPartial` receives the others. */
async function findAddress(status, address, showPartial) {
  const chains = listAllChains(status);
  if (!chains.length) throw new NotFound("This network has no EVM rollup, and so no Ethereum addresses.");
  const describe = ({ name }) => describeAccount(name, address).catch((error) => noteFailure(`The account on ${name} is missing`, error));
  const sections = chains.map(({ name }) => note(`Waiting for ${name}…`));
  // Rendering moves the children of its elements, so it gets copies.
  const timer = setInterval(() => showPartial(html("div", {}, sections).cloneNode(true)), PARTIAL_RESULT_MS);
  await Promise.all(chains.map(async (chain, index) => (sections[index] = await describe(chain))));
  clearInterval(timer);
  return ["Address", addressCode(address), sections];
}

/** Asks the page's node, and then all nodes. Only the second answers can show that the hash is absent. */
async function findHash(chain, status, hash) {
  const [own] = await Promise.allSettled([findOnNode(chain, status, hash)]);
  if (own.value) return own.value;
  const { found, silent } = await askAllNodes(chain, [
    { method: "seq_getBundleReceipt", params: [hash] },
    ...listAllChains(status).map((rollup) => ({ method: "eth_getTransactionByHash", params: [hash], rollup })),
    ...listChains(status).map((rollup) => ({ method: "eth_getBlockByHash", params: [hash, false], rollup })),
  ]);
  if (found.length) return describeFinds(status, found);
  if (chain.listWaiting().some(({ id }) => id === hash)) return ["Bundle", "The devnet is sending this bundle, and no node that answers has it yet."];
  if (own.reason) throw own.reason;
  const account = await describeSequencerAccount(status, hash);
  return account ?? reportAbsence(`No transaction, block or funded account ${hash} is known. Search for older blocks of the sequencer by height.`, silent);
}

/** Describes the latest stage at which any node has seen a hash. */
async function describeFinds(status, found) {
  const traces = found.filter(({ rollup }) => !rollup);
  const ordered = traces.filter(({ result }) => result.ordered_at && result.status !== "inadmissible");
  const reporter = ordered.find(({ result }) => result.decided_at) ?? ordered[0];
  if (reporter && !mayBeDiscarded(status, reporter.result)) return describeReport(status, reporter);
  const onChains = found.filter(({ rollup }) => rollup);
  const included = onChains.filter(({ result }) => result.blockNumber !== null);
  if (included.length) return [`${included[0].result.transactions ? "Block" : "Transaction"} on ${included[0].rollup.name}`, noteElsewhere(included)];
  const noteHolders = (holders) => note(`It is waiting at ${nameNodes(holders)}.`);
  if (onChains.length) return [`Transaction on ${onChains[0].rollup.name}`, describeWaitingTransaction(onChains[0].result), noteHolders(onChains)];
  if (reporter) return ["Unknown", "A block has ordered this transaction, but evm_revert or a reset may have discarded it."];
  const held = traces.filter(({ result }) => result.status === "pending");
  return held.length ? [...(await describeTransaction(status, listChains(status), held[0].result)), noteHolders(held)] : describeReport(status, traces[0]);
}

async function describeReport(status, { node, result }) {
  return [...(await describeTransaction(status, listChains(status), result)), note(`This is the report of ${node}.`)];
}

/** The sequencer's log keeps the outcome of a transaction whose EVM block is gone. */
const mayBeDiscarded = (status, receipt) => status.revert_count && receipt.decided_at && receipt.legs?.[0]?.signer.length === ETHEREUM_ADDRESS_LENGTH;

/** Returns null if the page's node has no transaction or block with this hash. */
async function findOnNode(chain, status, hash) {
  if (hash === status.network_id || hash === status.genesis_hash) {
    return ["Network", listFields({ Name: status.network, "Network id": code(status.network_id), "Genesis hash": code(status.genesis_hash) })];
  }
  const chains = listChains(status);
  const height = chain.heightsByDigest.get(hash);
  if (height) return new Redirect(height);
  await loadSignatures();
  // This method also finds a bundle by the hash of a leg or of a system transaction.
  const report = status.rollups.some((each) => each.evm_chain_id) ? await call("seq_getRawBundle", [hash]) : null;
  if (report?.wrapperId) return describeTransaction(status, listAllChains(status), await fetchTrace(report.wrapperId), report);
  const isSystem = report?.legs.length > 0 && report.bundleHash !== hash && report.legs.every((leg) => leg.hash !== hash);
  const receipt = await fetchTrace(report?.bundleHash ?? hash);
  if (!report && mayBeDiscarded(status, receipt)) {
    return ["Discarded", `evm_revert or a reset has discarded the transaction ${hash}, so it has no effect.`];
  }
  if (receipt.status !== "unknown" && !isSystem) return describeTransaction(status, chains, receipt, report);
  for (const { name } of chains) {
    const block = await describeEvmBlock(name, hash);
    if (block) return block;
    const transaction = await describeEvmTransaction(chains, name, hash);
    if (transaction) return [`${isSystem ? "System transaction" : "Transaction"} on ${name}`, transaction];
  }
  // The node of an external chain is its gateway, which holds the transactions that it cannot pass on yet.
  const own = listAllChains(status).find(({ name }) => name === status.executes);
  const held = own && (await describeEvmTransaction(listAllChains(status), own.name, hash));
  return held ? [`Transaction on ${own.name}`, held] : null;
}

async function describeBlock(chain, height) {
  const block = await call("seq_getBlock", { height });
  chain.rememberDigests(block);
  // The node may not know a committee from before an upgrade, and a recovery can replace one within its epoch.
  const committee = await call("seq_validators", { epoch: block.epoch }).catch(ifNotFound(null));
  const isKnown = committee?.validators_hash === block.commitment.validators_hash;
  const getName = (index) => (isKnown ? committee.validators[index].name : `validator ${index}`);
  const leader = isKnown && getName(committee.leader_schedule[block.view % committee.leader_schedule.length]);
  const transactions = readTransactions(block);
  const nodeStatus = await call("seq_status");
  for (const open of transactions.slice(0, MAX_LISTED_TRANSACTIONS).filter((each) => each.status === "pending" || mayBePublished(nodeStatus, each))) {
    const receipt = await call("seq_getBundleReceipt", { id: open.id }); // A later block may have decided it.
    Object.assign(open, { status: describeStatus(receipt), reason: receipt.reason, wait: describeWait(receipt) });
  }
  for (const refused of transactions.slice(0, MAX_LISTED_TRANSACTIONS).filter(({ status }) => status === "inadmissible")) {
    const { status } = await call("seq_getBundleReceipt", { id: refused.id }); // It describes the admitted copy, if there is one.
    if (["pending", "committed", "aborted"].includes(status)) Object.assign(refused, { status: "duplicate", reason: "" });
  }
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
  const list = transactions.length > 0 && listTransactions(transactions.slice(0, MAX_LISTED_TRANSACTIONS));
  const omitted = noteOmitted(MAX_LISTED_TRANSACTIONS, transactions.length, "transactions");
  return [`Sequencer block ${height}`, fields, list, omitted, listDecisions(readDecisions(block))];
}

function listDecisions(decisions) {
  const rows = decisions.slice(0, MAX_LISTED_TRANSACTIONS).map(({ id, status, reason }) => [hashLink(id), [statusLabel(status), reason && reasonLabel(status, reason)]]);
  const heading = html("h4", {}, "Decisions on bundles of earlier blocks");
  return rows.length > 0 && [heading, table(["Id", "Outcome"], rows), noteOmitted(rows.length, decisions.length, "decisions")];
}

async function describeTransaction(nodeStatus, chains, receipt, report) {
  const deposit = await describeDeposit(nodeStatus, receipt);
  const failedChain = await findFailedChain(chains, receipt);
  const isPending = receipt.status === "pending";
  const fields = listFields({
    Id: code(report?.bundleHash ?? receipt.id),
    ...deposit?.fields,
    Wrapper: report?.wrapperId && report.wrapperId !== report.bundleHash && code(report.wrapperId),
    Status: [statusLabel(describeStatus(receipt)), receipt.is_final && !Object.values(receipt.steps).includes("provisional") && " and final"],
    Steps: Object.entries(receipt.steps).map(([name, status]) => `${status ?? "no longer known"} on ${name}`).join(", "),
    Reason: receipt.reason && html("span", { title: receipt.reason }, explainReason(receipt.status, receipt.reason, failedChain)),
    "Waiting for": isPending && describeWait(receipt),
    Timeout: isPending && receipt.deadline && `not before height ${formatNumber(receipt.deadline)}`,
    // Ethereum transactions pay for gas instead.
    [isPending ? "Fee held" : "Fee"]: (!report || report.wrapperId) && receipt.fee && formatNumber(BigInt(receipt.fee)),
    Plaintext: receipt.plaintext_id && hashLink(receipt.plaintext_id),
    Origin: receipt.is_decrypted && "decrypted after its block was finalized",
  });
  const trace = await describeTrace(receipt);
  const title = deposit?.title ?? (receipt.is_encrypted ? "Encrypted bundle" : receipt.legs?.length > 1 ? "Bundle" : "Transaction");
  return [title, fields, trace, await describeLegs(chains, receipt, report?.legs ?? [])];
}

/** `transactions` are the legs in a result of seq_getRawBundle, which omits those on other rollups. */
function describeLegs(chains, receipt, transactions) {
  const remaining = transactions.slice(0, MAX_TRACED_TRANSACTIONS);
  const descriptions = (receipt.legs ?? []).flatMap((leg) => {
    if (!remaining.length || !chains.some(({ name }) => name === leg.rollup)) return describeLeg(receipt, leg);
    const count = receipt.legs.length > 1 ? 1 : remaining.length; // Plain transactions share one leg.
    return remaining.splice(0, count).map((transaction) => describeEvmLeg(chains, receipt, transaction, leg.index));
  });
  return Promise.all([...descriptions, noteOmitted(MAX_TRACED_TRANSACTIONS, transactions.length, "Ethereum transactions")]);
}

function describeLeg(receipt, leg) {
  const results = {
    committed: statusLabel("committed", "executed"),
    published: statusLabel("published"),
    aborted: statusLabel("skipped", "no effect"),
    pending: receipt.awaited_rollups.includes(leg.rollup) && statusLabel("pending", "awaits a verdict"),
  };
  const result = leg.lines.some((line) => line.is_failure) ? statusLabel("aborted", "failed") : results[describeStatus(receipt)];
  const heading = html("h3", {}, `Leg ${leg.index} on ${leg.rollup}`, result);
  return html("article", {}, heading, listFields({ Signer: accountLink(leg.signer, leg.signer_name) }), listLegLines(leg));
}

async function describeEvmLeg(chains, receipt, { hash, status, error, revertData, call: attempt }, index) {
  const { rollup } = receipt.legs[index];
  const result = {
    succeeded: receipt.status === "committed" ? statusLabel("committed", "succeeded") : statusLabel("undone", "succeeded, then undone"),
    failed: statusLabel("aborted", "failed"),
    skipped: statusLabel("skipped", attempt ? "no effect" : "did not run"),
  }[status];
  const heading = html("h3", {}, receipt.legs.length > 1 ? `Leg ${index} on ${rollup}` : `On ${rollup}`, result);
  const noteMissing = (cause) => noteFailure("The transaction is missing", cause); // Its executors may be down.
  const found = attempt ? describeAttempt(hash, attempt) : await describeEvmTransaction(chains, rollup, hash).catch(noteMissing);
  const details = found ?? listFields({ Hash: code(hash) });
  const isOpen = receipt.status !== "aborted" || status === "failed";
  const customError = showCustomError(revertData);
  const failure = error && html("p", { class: "failure" }, customError ? ["execution reverted: ", customError] : error);
  return html("article", {}, html("details", { open: isOpen && "" }, html("summary", {}, heading), failure, listLegLines(receipt.legs[index]), details));
}
