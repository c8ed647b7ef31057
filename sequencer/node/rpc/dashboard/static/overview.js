// Renders the parts of the page that follow the chain.

import { drawBlocks, drawSparkline } from "./diagrams.js";
import { formatNumber, hashLink, heightLink, html, note, noteOmitted, render, renderCard, searchUrl, statusLabel, table } from "./dom.js";
import { listChains } from "./evm.js";
import { describeRole, isAmong, renderNodes, SLOW_SECONDS } from "./nodes.js";
import { reasonLabel } from "./reasons.js";

const RATE_SECONDS = 10;
const RECENT_TRANSACTIONS = 5;
const TOP_REASONS = 3;

/** `error` is the reason why the last update failed, if it did. */
export function renderOverview(chain, error) {
  renderNodes(chain, error);
  if (!chain.status) return;
  const { name, role, network } = chain.status;
  const widthOf = (id) => document.getElementById(id).clientWidth;
  render("node", `${network} · ${name} (${describeRole({ role, status: chain.status })}${chain.status.archive_first_height === null ? "" : ", archive"})`);
  render("figures", makeFigures(chain, error));
  for (const id of ["blocks", "transactions", "aborts"]) document.getElementById(id).closest("section").classList.toggle("outdated", Boolean(error));
  document.querySelector("#search input").placeholder = `Account, id${listChains(chain.status).length ? ", height, or rollup and block number" : " or height"}`;
  renderEndpoints(chain);
  const waiting = chain.listWaiting();
  render("blocks", drawBlocks(chain, waiting, widthOf("blocks")));
  render("blocks-note", explainBlocks(waiting.length), chain.cluster?.sample_errors.map((text) => html("span", { class: "failure reason" }, text)));
  const recent = chain.activeBlocks.flatMap((block) => block.transactions).slice(-RECENT_TRANSACTIONS).reverse();
  renderCard("transactions", recent.length, listTransactions(recent));
  const reasons = [...chain.abortReasons].sort((a, b) => b[1] - a[1]);
  const counts = reasons.slice(0, TOP_REASONS).map(([reason, count]) => html("div", {}, `${formatNumber(count)} × ${reason}`));
  renderCard("aborts", reasons.length, counts, noteOmitted(TOP_REASONS, reasons.length, "reasons"), note(`Counted from height ${formatNumber(chain.firstHeight)}.`));
}

function explainBlocks(waitingCount) {
  if (!waitingCount) return "Each column is a block, and a line joins the legs of a bundle. “+3” stands for three blocks without new bundles.";
  const text = waitingCount === 1 ? "1 bundle waits for the validators to order it." : `${waitingCount} bundles wait for the validators to order them.`;
  return html("span", { class: "waiting" }, text);
}

function renderEndpoints({ status, nodeUrl }) {
  const rows = status.rollups.filter((each) => each.evm_chain_id).map(({ name, kind, evm_chain_id: chainId, pin }) => [
    html("span", { class: "name" }, name),
    pin ? html("span", { title: pin.hash }, `${chainId} (fork of chain ${pin.chain_id} at block ${pin.number})`) : chainId,
    nodeUrl && html("code", { class: "url" }, new URL(`evm/${name}`, nodeUrl).href),
    kind === "external" ? "Run by executors" : html("a", { href: searchUrl(`${name} latest`) }, "Latest block"),
  ]);
  renderCard("endpoints", rows.length, table(["Rollup", "Chain id", "RPC URL", ""], rows));
}

export function listTransactions(transactions) {
  return table(
    ["Id", "Height", "Rollups", "Outcome"],
    transactions.map(({ id, height, rollups, isDecrypted, status, reason, failedChain, wait }) => [
      hashLink(id),
      heightLink(height),
      [...(rollups.length ? rollups : ["system"]).flatMap((name, index) => [index ? ", " : "", html("span", { class: "name" }, name)]), isDecrypted && " (decrypted)"],
      [statusLabel(status), reason && reasonLabel(status, reason, failedChain), status === "pending" && wait && html("span", { class: "reason" }, `It waits for ${wait}.`)],
    ]),
  );
}

function makeFigures({ status, committee, throughput, latencies, advancedAt, hasAdvanced }, error) {
  const figure = (title, value, unit, footer) =>
    html("div", { class: "figure" }, html("h2", {}, title), html("strong", {}, error ? "–" : value), !error && [html("span", { class: "muted" }, unit), footer]);
  // Block time stops during a stall, so the seconds since the last block are added as idle ones.
  const idle = Math.min(throughput.length, Math.floor((performance.now() - advancedAt) / 1000));
  const counts = [...throughput.map(({ count }) => count), ...Array(idle).fill(0)].slice(idle, -1);
  const latest = counts.slice(-RATE_SECONDS);
  const rate = latest.reduce((sum, count) => sum + count, 0) / Math.max(1, latest.length);
  const reachable = committee.validators.filter(({ name }) => isAmong(status.connected, name)).length + (status.role === "validator");
  const upgrade = status.upgrade ? `, upgrade after epoch ${formatNumber(status.upgrade.last_epoch)}` : "";
  // Without new blocks, the node cannot tell whether the others have stopped or go on without it.
  const isAdvancing = hasAdvanced && performance.now() - advancedAt < 1000 * SLOW_SECONDS;
  const hasLatency = latencies.length > 0 && isAdvancing;
  return [
    figure("Height", formatNumber(status.height), "", note(`Epoch ${formatNumber(status.epoch)}, view ${formatNumber(status.view)}, certified ${formatNumber(status.certified_height)}${upgrade}`)),
    figure("Validators connected", reachable, `of ${committee.validators.length}`, note(`Quorum: power ${committee.quorum_power} of ${committee.total_power}`)),
    figure("Throughput", isAdvancing ? formatNumber(rate) : "–", "tx/s", drawSparkline(counts)),
    figure("Latency, proposal to disk", hasLatency ? formatNumber(Math.round(latencies.at(-1))) : "–", "ms", drawSparkline(latencies)),
  ];
}
