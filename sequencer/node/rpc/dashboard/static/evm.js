// Describes the accounts, blocks and transactions of Ethereum rollups, which are called chains here.

import { isKnownCall, showBytes, showCustomError, showInput, showLog, showOutput } from "./abi.js";
import { hasControls } from "./controls.js";
import { addressLink, code, formatNumber, hashLink, html, listFields, note, noteOmitted, searchUrl, statusLabel, table } from "./dom.js";
import { noteFailure } from "./failures.js";
import { call } from "./rpc.js";

const MAX_ADDRESS_TRANSACTIONS = 10;
const MAX_BLOCK_TRANSACTIONS = 50;
const MAX_LOGS = 50;
const MAX_CALLS = 200;
/** Deeper calls are indented no further, so that they stay readable. */
const MAX_INDENT = 8;

export const listAllChains = ({ rollups }) => rollups.filter((rollup) => rollup.evm_chain_id);
/** Returns the embedded chains, whose blocks every node has. */
export const listChains = (status) => listAllChains(status).filter(({ kind }) => kind === "embedded");
export const callChain = (name, method, ...params) => call(method, params, `evm/${name}`);
export const blockLink = (name, number, text = Number(number)) => html("a", { href: searchUrl(`${name} ${Number(number)}`) }, text);

const formatQuantity = (quantity) => formatNumber(BigInt(quantity));

function formatUnits(quantity, decimals, unit) {
  const [amount, scale] = [BigInt(quantity), 10n ** BigInt(decimals)];
  const fraction = `.${String(amount % scale).padStart(decimals, "0")}`.replace(/\.?0*$/, "");
  return `${formatNumber(amount / scale)}${fraction} ${unit}`;
}
const formatEther = (wei) => formatUnits(wei, 18, "ether");
/** The sequencer counts ether in gwei. */
export const formatGwei = (gwei) => formatUnits(gwei, 9, "ether");

function listTransactions(name, transactions, receipts) {
  const rows = transactions.map(({ hash, blockNumber, from, to, value }, index) => [
    hashLink(hash),
    blockLink(name, blockNumber),
    addressLink(from, true),
    to ? addressLink(to, true) : ["new ", addressLink(receipts[index].contractAddress, true)],
    formatEther(value),
    Number(receipts[index].status) ? statusLabel("committed", "succeeded") : statusLabel("aborted", "failed"),
  ]);
  return html("div", { class: "nowrap" }, table(["Transaction", "Block", "Sender", "Target", "Value", "Result"], rows));
}

/** Returns an account's state and latest transactions on one chain. */
export async function describeAccount(name, address) {
  const [balance, nonce, bytecode, creation, page] = await Promise.all([
    ...["eth_getBalance", "eth_getTransactionCount", "eth_getCode"].map((method) => callChain(name, method, address, "latest")),
    // Only these two need old states, which a node may lack.
    callChain(name, "ots_getContractCreator", address).catch((error) => error),
    callChain(name, "ots_searchTransactionsBefore", address, 0, MAX_ADDRESS_TRANSACTIONS).catch((error) => error),
  ]);
  const fields = listFields({
    Balance: formatEther(balance),
    Nonce: formatQuantity(nonce),
    Code: bytecode === "0x" ? "none" : `${formatNumber(bytecode.length / 2 - 1)} bytes`,
    "Created by": bytecode !== "0x" && describeCreation(creation),
  });
  return html("article", {}, html("h3", {}, name), fields, describeHistory(name, page));
}

function describeCreation(creation) {
  if (creation instanceof Error) return `unknown: ${creation.message}`;
  return creation && [addressLink(creation.creator), " in ", hashLink(creation.hash)];
}

function describeHistory(name, page) {
  if (page instanceof Error) return noteFailure("The node cannot list the transactions", page);
  if (!page.txs.length) return note("No transaction involves this address.");
  const shown = page.txs.slice(0, MAX_ADDRESS_TRANSACTIONS);
  const isComplete = page.lastPage && shown.length === page.txs.length;
  return [listTransactions(name, shown, page.receipts), !isComplete && note("Older transactions are not listed.")];
}

/** Returns the title and content for a block's number or hash, or null if the chain has no such block. */
export async function describeEvmBlock(name, id) {
  const page = await callChain(name, "ots_getBlockTransactions", id, 0, MAX_BLOCK_TRANSACTIONS);
  if (!page) return null;
  const { fullblock: block, receipts } = page;
  const fields = listFields({
    Hash: code(block.hash),
    Parent: Number(block.number) > 0 && blockLink(name, block.number - 1, code(block.parentHash)),
    // A development chain's clock can be set beyond the range of a Date.
    Time: new Date(1000 * block.timestamp).toJSON() ?? `${formatQuantity(block.timestamp)} s`,
    Gas: `${formatQuantity(block.gasUsed)} of ${formatQuantity(block.gasLimit)}`,
    "Base fee": formatUnits(block.baseFeePerGas, 9, "gwei"),
    Transactions: formatNumber(block.transactionCount),
  });
  const list = receipts.length > 0 && listTransactions(name, block.transactions, receipts);
  return [`Block ${Number(block.number)} of ${name}`, fields, list, noteOmitted(receipts.length, block.transactionCount, "transactions")];
}

/** Returns a transaction's fields, logs and call tree, or null if the chain does not have it. */
export async function describeEvmTransaction(chains, name, hash) {
  const transaction = await callChain(name, "eth_getTransactionByHash", hash);
  if (!transaction) return null;
  const receipt = await callChain(name, "eth_getTransactionReceipt", hash);
  if (!receipt) return describeWaitingTransaction(transaction);
  const nameOf = (chainId) => chains.find((each) => Number(each.evm_chain_id) === Number(chainId)).name;
  const isEmbedded = chains.some((each) => each.name === name && each.kind === "embedded");
  const { sourceTransaction: source, remoteTransactions: remotes = [] } = receipt;
  const fields = listFields({
    Hash: code(hash),
    Block: isEmbedded ? blockLink(name, receipt.blockNumber) : formatQuantity(receipt.blockNumber),
    Source: source && [hashLink(source.hash), ` on ${nameOf(source.chainId)}, whose cross-chain calls this system transaction records`],
    ...listSignedFields(transaction, Number(receipt.status) === 1 && receipt.contractAddress),
    Gas: `${formatQuantity(receipt.gasUsed)} of ${formatQuantity(transaction.gas)} at ${formatUnits(receipt.effectiveGasPrice, 9, "gwei")}`,
  });
  const tracerConfig = { allChains: isEmbedded || undefined, withLog: !Number(receipt.status) }; // Only the trace has the logs of an abort.
  const calls = await callChain(name, "debug_traceTransaction", hash, { tracer: "callTracer", tracerConfig }).then(
    (root) => drawCallTree(root, nameOf),
    (error) => noteFailure("The trace is missing", error),
  );
  const effects = await Promise.all(remotes.map((remote) => describeRemoteEffects(nameOf(remote.chainId), remote.hash)));
  return [fields, html("h4", {}, "Calls"), calls, html("h4", {}, "Logs"), listLogs(receipt), effects];
}

function listSignedFields({ from, nonce, to, value }, createdAddress) {
  return {
    Sender: [addressLink(from), ` with nonce ${formatQuantity(nonce)}`],
    Target: to ? addressLink(to) : ["a new contract", createdAddress && [" at ", addressLink(createdAddress)]],
    Value: formatEther(value),
  };
}

/** Returns the fields of a result of eth_getTransactionByHash that is in no block yet. */
export function describeWaitingTransaction(transaction) {
  const { hash, gas } = transaction;
  return listFields({ Hash: code(hash), Status: statusLabel("waiting"), ...listSignedFields(transaction), Gas: `at most ${formatQuantity(gas)}` });
}

/** Returns the fields of a transaction in an aborted wrapper, which has neither a receipt nor a trace. */
export function describeAttempt(hash, { sender, to, value, input }) {
  return listFields({
    Hash: code(hash),
    Sender: addressLink(sender),
    Target: to ? addressLink(to) : "a new contract",
    Value: formatEther(value),
    Call: to && input.length > 2 && showInput(input),
  });
}

/** Returns what a transaction did on another chain, given its system transaction there. */
async function describeRemoteEffects(name, hash) {
  const receipt = await callChain(name, "eth_getTransactionReceipt", hash);
  const fields = listFields({ "System transaction": hashLink(hash), Block: receipt && blockLink(name, receipt.blockNumber) });
  return [html("h4", {}, `Effects on ${name}`), fields, receipt && listLogs(receipt)];
}

function listLogs({ logs, status }) {
  if (!logs.length) return note(Number(status) ? "The transaction emitted none." : "The transaction had no effect, so it has no logs.");
  const rows = logs.slice(0, MAX_LOGS).map((log) => html("li", {}, addressLink(log.address, true), " ", showLog(log)));
  return [html("ol", { class: "logs" }, rows), noteOmitted(rows.length, logs.length, "logs")];
}

/** Returns a row for a call, followed by the rows of its logs and inner calls in their order. */
function flatten(frame, depth, parent) {
  // A log's position is the number of calls before it.
  const logs = (frame.logs ?? frame.undoneLogs ?? []).map((log) => ({ position: Number(log.position), rows: [{ log, depth: depth + 1 }] }));
  const calls = (frame.calls ?? []).map((child, position) => ({ position, rows: flatten(child, depth + 1, frame) }));
  return [{ frame, depth, parent }, ...[...logs, ...calls].sort((a, b) => a.position - b.position).flatMap(({ rows }) => rows)];
}

function drawCallTree(root, nameOf) {
  const steps = flatten(root, 0);
  const rows = steps.slice(0, MAX_CALLS).map(({ frame, log, depth, parent }) => {
    const chain = frame?.chainId !== parent?.chainId && [html("strong", {}, `On ${nameOf(frame.chainId)}:`), " "];
    const indent = Array.from({ length: Math.min(depth, MAX_INDENT) }, () => html("span", { class: "indent" }));
    return html("li", { "aria-level": depth + 1 }, indent, html("div", {}, chain, log ? describeUndoneLog(log) : describeCall(frame, depth)));
  });
  const isUnknown = root.type === "CALL" && root.input.length >= 10 && !isKnownCall(root.input);
  return [
    html("ol", { class: "calls" }, rows),
    noteOmitted(rows.length, steps.length, "calls and logs"),
    root.undoneLogsOmitted && note("The transaction ran too long for the node to recover the logs of its inner calls."),
    hasControls && isUnknown && note("Calls are decoded with the ABIs in out/ or artifacts/ of the directory in which the devnet was started."),
  ];
}

const describeUndoneLog = (log) => [html("span", { class: "opcode" }, "LOG"), " ", showLog(log), html("span", { class: "muted" }, " · undone")];

function describeCall({ type, to, value, gasUsed, input, output, error, revertReason }, depth) {
  const isCreation = type.startsWith("CREATE");
  const facts = [
    Number(value) > 0 && type !== "DELEGATECALL" && formatEther(value),
    `${formatQuantity(gasUsed)} gas`,
    depth > MAX_INDENT && `depth ${depth}`,
  ];
  const isReverted = error === "execution reverted";
  const reason = (isReverted && showCustomError(output)) || revertReason;
  const hasOutput = output?.length > 2 && !reason && (error || !isCreation);
  return [
    html("span", { class: "opcode" }, type),
    to && [" ", addressLink(to, true)],
    input?.length > 2 && !isCreation && [" ", showInput(input)],
    html("span", { class: "muted" }, ` · ${facts.filter(Boolean).join(" · ")}`),
    error && html("div", { class: "failure" }, error, reason && [": ", reason]),
    hasOutput && html("div", {}, html("span", { class: "muted" }, "Output "), isReverted ? showBytes(output) : showOutput(input, output)),
  ];
}
