// Shows the block or transaction that the URL's fragment names, so that every result has a link.

import { readTransactions } from "./chain.js";
import { code, formatNumber, hashLink, heightLink, html, reasonLabel, render, statusLabel, table } from "./dom.js";
import { listTransactions } from "./overview.js";
import { call } from "./rpc.js";

const MAX_LISTED_TRANSACTIONS = 50;

export async function showSearchResult(chain) {
  const fragment = location.hash;
  const panel = document.getElementById("details");
  if (fragment.length < 2) {
    panel.hidden = true;
    return;
  }
  const [title, ...content] = await find(chain, fragment).catch((error) => ["Not found", error.message]);
  if (fragment !== location.hash) return;
  render("details", html("div", { class: "title" }, html("h2", {}, title), html("a", { href: "#" }, "Close")), content);
  panel.hidden = false;
  panel.scrollIntoView({ block: "nearest" });
}

async function find(chain, fragment) {
  const query = decodeURIComponent(fragment.slice(1)).trim();
  if (/^\d{1,15}$/.test(query)) return describeBlock(chain, Number(query));
  const digits = query.toLowerCase().match(/^(?:0x)?([0-9a-f]{64})$/)?.[1];
  if (!digits) throw new Error(`“${query}” is neither a height nor a hash of 64 hexadecimal digits.`);
  const hash = `0x${digits}`;
  const height = chain.heightsByDigest.get(hash);
  if (height) return describeBlock(chain, height);
  // This method also finds a bundle by the hash of a leg. A network without an embedded EVM rollup lacks it.
  const report = await call("seq_getRawBundle", [hash]).catch(() => null);
  const receipt = await call("seq_getBundleReceipt", { id: report?.bundleHash ?? hash });
  if (receipt.status !== "unknown") return describeTransaction(receipt, report);
  throw new Error(`The node has no transaction ${hash}, and no recent block has that hash. Search for older blocks by height.`);
}

function listFields(fields) {
  const present = Object.entries(fields).filter(([, value]) => value || value === 0);
  return html("dl", {}, present.map(([name, value]) => [html("dt", {}, name), html("dd", {}, value)]));
}

async function describeBlock({ committee }, height) {
  const block = await call("seq_getBlock", { height });
  const { validators, leader_schedule: schedule } = committee;
  const { transactions } = readTransactions(block);
  const fields = listFields({
    Hash: code(block.digest),
    Time: new Date(block.time_ms).toISOString(),
    View: `${block.view}, led by ${validators[schedule[block.view % schedule.length]].name}`,
    Commitment: code(block.commitment.digest),
    "Signed by": block.certificate?.signers.map((index) => validators[index].name).join(", "),
    Transactions: formatNumber(transactions.length),
  });
  return [`Block ${height}`, fields, transactions.length > 0 && listTransactions(transactions.slice(0, MAX_LISTED_TRANSACTIONS))];
}

function describeTransaction(receipt, report) {
  const fields = listFields({
    Id: code(receipt.id),
    Status: [statusLabel(receipt.status), receipt.is_final && " and final"],
    Reason: receipt.reason && code(receipt.reason),
    "Ordered at": receipt.ordered_at && heightLink(receipt.ordered_at.height),
    "Decided at": receipt.decided_at && heightLink(receipt.decided_at.height),
    Deadline: receipt.deadline,
    Fee: !report && receipt.fee, // Ethereum transactions pay for gas instead.
    Plaintext: receipt.plaintext_id && hashLink(receipt.plaintext_id),
    Origin: receipt.is_decrypted && "decrypted after its block was finalized",
  });
  if (receipt.is_encrypted) return ["Encrypted bundle", fields];
  const describeLeg = (leg) => {
    const failure = report?.legs[leg.index]?.error ?? (leg.expected && `expected ${leg.expected}, actual ${leg.actual}`);
    if (failure || leg.reason) return [leg.reason && reasonLabel(leg.reason), failure];
    return { committed: "executed", aborted: "no effect" }[receipt.status];
  };
  const legs = receipt.legs?.map((leg) => [leg.index, html("span", { class: "name" }, leg.rollup), html("span", { class: "hash" }, code(leg.leg_hash)), describeLeg(leg)]);
  return [legs?.length > 1 ? "Bundle" : "Transaction", fields, legs && table(["Leg", "Rollup", "Hash", "Result"], legs)];
}
