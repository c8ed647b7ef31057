// Shows what the log has learned from the settlement contract. The section stays hidden on a network without an L1.

import { addChecksums } from "./addresses.js";
import { addressCode, code, formatNumber, heightLink, html, render, statusLabel, table } from "./dom.js";
import { formatGwei } from "./evm.js";
import { call, ifNotFound } from "./rpc.js";

const PROBLEM_LABELS = { freeze_near: "Freeze is near", inbox_stuck: "Inbox stuck", checkpoints_stuck: "Checkpoints stuck" };

export async function updateBridge({ status }) {
  const bridge = await call("seq_bridgeStatus").catch(ifNotFound(null));
  if (!bridge) return;
  const { problems } = status;
  const own = Object.entries(problems).filter(([problem]) => problem in PROBLEM_LABELS);
  document.getElementById("bridge-section").hidden = false;
  const anchored = bridge.anchored_epochs > 0;
  render(
    "bridge",
    table(
      ["State", "Anchored height", "Inbox", "Deposited", "Freezable in"],
      [[
        describeState(bridge, problems),
        anchored ? [heightLink(bridge.anchored_height), `, epoch ${formatNumber(bridge.anchored_epochs - 1)}`] : "none yet",
        describeInbox(bridge),
        formatGwei(bridge.ether_deposited),
        formatDuration(bridge.reader?.freezable_in_seconds),
      ]],
    ),
    ...describeBackings(bridge),
    ...own.map(([problem, text]) => html("p", { class: "note" }, code(problem), ` ${text}`)),
    html("p", { class: "note" }, "Contract ", await addChecksums(addressCode(bridge.contract)), ` on chain ${bridge.l1_chain_id}. `,
      bridge.is_frozen ? "Ether transfers above the anchored height are void." : "Only finalized L1 blocks count."),
  );
}

function describeState({ is_frozen: isFrozen, reader }, problems) {
  if (isFrozen) return statusLabel("unhealthy", "Frozen");
  if (reader?.state === "halted") return statusLabel("unhealthy", "A finalized L1 block changed");
  const problem = Object.keys(PROBLEM_LABELS).find((name) => name in problems);
  if (problem) return statusLabel("unhealthy", PROBLEM_LABELS[problem]);
  if (reader?.state === "unavailable") return statusLabel("slow", "L1 unreachable");
  return statusLabel("healthy", "Open");
}

function describeBackings({ backings }) {
  const rows = Object.entries(backings).map(([rollup, gwei]) => [rollup, formatGwei(gwei)]);
  return rows.length > 0 ? [table(["Attested rollup", "Deposits in the vault"], rows)] : [];
}

function describeInbox({ inbox_count: executed, reader }) {
  const waiting = (reader?.finalized_count ?? 0) - executed;
  return `${formatNumber(executed)} executed${waiting > 0 ? `, ${formatNumber(waiting)} waiting` : ""}`;
}

function formatDuration(seconds) {
  if (seconds === null || seconds === undefined) return "-";
  return seconds >= 3600 ? `${(seconds / 3600).toFixed(1)} h` : `${formatNumber(seconds)} s`;
}
