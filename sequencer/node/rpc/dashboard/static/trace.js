// Lists the contents of a bundle's legs, and its steps: its gossip, its place in the order, each rollup's verdict and the decision.

import { hasControls } from "./controls.js";
import { code, heightLink, html, searchUrl, statusLabel } from "./dom.js";
import { describeFailure } from "./reasons.js";
import { call } from "./rpc.js";
import { DELAY_PHRASES, PATH_PHRASES } from "./vocabulary.js";

const step = (name, ...content) => html("li", {}, html("b", {}, name), " ", html("span", {}, content));

/** Returns a result of `seq_getBundleReceipt`. A devnet adds the failures that only its executors have seen. */
export const fetchTrace = (id) => call(hasControls ? "cluster_trace" : "seq_getBundleReceipt", { id });

/** A bundle is waiting until it is ordered. A commit that needed no verdict proves only that it was published (A21). */
export function describeStatus({ status, ordered_at: ordered, no_verdict: noVerdict }) {
  if (status === "pending" && !ordered) return "waiting";
  return noVerdict && status === "committed" ? "published" : status;
}

/** Says what an undecided bundle waits for. Behind another bundle, those are the rollups that the other one awaits. */
export function describeWait({ ordered_at: ordered, awaited_rollups: awaited, deadline, legs }) {
  if (!ordered) return "a place in a block";
  if (!awaited.length) return "a verdict";
  const isOwn = deadline !== null && awaited.every((name) => legs?.some(({ rollup }) => rollup === name));
  return `a verdict from ${awaited.join(" and ")}${isOwn ? "" : " on an earlier bundle"}`;
}

/** Shows the lines in which the node has described a leg's conditions, operations and failure. */
export function listLegLines({ lines }) {
  const showLine = ({ label, text, is_failure: isFailure }) =>
    html("li", { class: isFailure && "failure" }, html("span", {}, label), " ", code(linkHex(text)));
  return lines.length > 0 && html("ol", { class: "lines" }, lines.map(showLine));
}

/** Turns the whole addresses and hashes in a text into links. */
function linkHex(text) {
  const parts = text.split(/\b(0x[0-9a-f]{64}|0x[0-9a-f]{40})\b/);
  return parts.map((part, index) => (index % 2 ? html("a", { href: searchUrl(part) }, part) : part));
}

/** `receipt` is a result of `fetchTrace`. A devnet adds what its other nodes have observed of the gossip. */
export async function describeTrace(receipt) {
  const gossip = hasControls ? await call("cluster_gossip", { id: receipt.id }) : receipt.gossip;
  const { ordered_at: ordered, decided_at: decided, batched_by: author } = receipt;
  const embedded = new Map(receipt.legs?.filter(({ source }) => source === "embedded").map((leg) => [leg.rollup, leg]));
  return html(
    "ol",
    { class: "trace" },
    gossip.length > 0 && step("Gossip", describeGossip(gossip)),
    ordered && step("Order", `index ${ordered.index} at height `, heightLink(ordered.height), author && `, in a batch of ${author}`),
    [...embedded.values()].map((leg) => step("Verdict", describeVerdict(leg), ", computed by the validators")),
    receipt.certificates.map(describeCertificate),
    receipt.verdict_path && step("Path", describePath(receipt)),
    decided && step("Decision", statusLabel(describeStatus(receipt)), " at height ", heightLink(decided.height)),
  );
}

/** Says how many blocks a decided bundle took, and why. */
function describePath({ verdict_path: path, ordered_at: ordered, decided_at: decided, certificates }) {
  const count = decided.height - ordered.height + 1;
  const isLate = certificates.some(({ accepted, height }) => accepted && height > ordered.height);
  const cause = path === "early" && count > 1 ? DELAY_PHRASES.get(isLate ? "verdict" : "bundle") : PATH_PHRASES.get(path);
  return `${{ 1: "one block", 2: "two blocks" }[count] ?? `${count} blocks`}: ${cause}`;
}

function describeGossip([first, ...later]) {
  const describeLater = ({ node, action, time_ms: time }, index) =>
    `${action === later[index - 1]?.action ? "" : `${action} `}by ${node} after ${time - first.time_ms} ms`;
  return [`${first.action} by ${first.node}`, ...later.map(describeLater)].join(", ");
}

function describeVerdict({ rollup, verdict, reason }) {
  return [`${verdict} on ${rollup}`, reason && [" (", describeFailure(reason), ")"]];
}

function describeCertificate(certificate) {
  const { signers, height, accepted, is_early: isEarly } = certificate;
  return step("Verdict", describeVerdict(certificate), `, signed by ${signers.join(", ")}${isEarly ? " (early)" : ""} and ordered at height `, heightLink(height), !accepted && ", but ignored");
}
