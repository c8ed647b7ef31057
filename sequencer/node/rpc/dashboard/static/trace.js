// Lists the steps of a bundle: its gossip, its place in the order, each rollup's verdict and the decision.

import { hasControls } from "./controls.js";
import { heightLink, html, statusLabel } from "./dom.js";
import { describeFailure } from "./reasons.js";
import { call } from "./rpc.js";

const step = (name, ...content) => html("li", {}, html("b", {}, name), " ", html("span", {}, content));

/** `receipt` is a result of `seq_getBundleReceipt`. A devnet adds what its other nodes have observed of the gossip. */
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
    decided && step("Decision", statusLabel(receipt.status), " at height ", heightLink(decided.height)),
  );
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
  const { signers, height, accepted } = certificate;
  return step("Verdict", describeVerdict(certificate), `, signed by ${signers.join(", ")} and ordered at height `, heightLink(height), !accepted && ", but ignored");
}
