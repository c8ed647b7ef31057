// Shows a row for each node, and the banner that sums them up. A devnet knows the status of all its nodes, whereas a
// node's own dashboard knows only which of the others it is connected to.

import { hasControls, makeNodeButtons } from "./controls.js";
import { drawVotes, SHOWN_VIEWS } from "./diagrams.js";
import { code, formatNumber, html, render, statusLabel, table } from "./dom.js";
import { describeStake } from "./staking.js";

export const SLOW_SECONDS = 5;
/** Healthy nodes differ by a few blocks, because their answers are not simultaneous. */
const MAX_LAG_BLOCKS = 5;
/** An executor whose rollup is idle receives its blocks in groups. */
const MAX_EXECUTOR_LAG_BLOCKS = 32;
const MAX_CANDIDATES = 16;

/** The peer name of a validator that joined after the genesis ends in #ID. */
export const isAmong = (connected, name) => connected.some((peer) => peer.split("#")[0] === name);

/** Returns the nodes of the devnet, followed by the other validators and candidates. */
function listNodes({ status, committee, stakes, cluster }) {
  const known = cluster?.nodes ?? [{ name: status.name, role: status.role, state: "running", status }];
  const nodes = new Map(known.map((node) => [node.name, node]));
  for (const { name } of [...committee.validators, ...stakes.slice(0, committee.validators.length + MAX_CANDIDATES)]) {
    if (!nodes.has(name)) nodes.set(name, { name, role: "validator" });
  }
  const highest = Math.max(...known.map((node) => node.status?.height ?? 0));
  return [...nodes.values()].map((node) => {
    const member = committee.validators.find(({ name }) => name === node.name);
    const [tone, condition] = assess(node, member, status, highest);
    return { ...node, member, tone, condition };
  });
}

/** Returns a tone, and a phrase that can follow "val0 is". */
function assess({ name, state, status, is_user_node: isUserNode }, member, observer, highest) {
  if (state && state !== "running") return [state, state];
  if (status) {
    const maxLag = status.executes ? MAX_EXECUTOR_LAG_BLOCKS : MAX_LAG_BLOCKS;
    if (highest - status.height > maxLag) return ["slow", `${formatNumber(highest - status.height)} blocks behind`];
    if ("stalled" in status.problems) return ["unhealthy", "stalled"];
    return Object.keys(status.problems).length ? ["unhealthy", "unhealthy"] : ["healthy", "running"];
  }
  if (state && !isUserNode) return ["slow", "not responding"];
  if (isAmong(observer.connected, name)) return ["healthy", "connected"];
  // Only a validator connects to all other validators.
  return member && observer.role === "validator" ? ["slow", "not connected"] : ["unknown", "unknown"];
}

/** `error` is the reason why the last update failed, if it did. */
export function renderNodes(chain, error) {
  // The buttons must also appear if the page opens while every node is down.
  const known = { ...chain, status: chain.status ?? { connected: [], rollups: [] }, committee: chain.committee ?? { validators: [] } };
  const nodes = chain.status || chain.cluster ? listNodes(known) : [];
  const [tone, title, summary] = error ? ["unhealthy", "Disconnected", `The last request failed: ${error.message}`] : summarize(known, nodes);
  render("health", html("div", { class: `banner ${tone}`, title: summary }, statusLabel(tone, title), summary));
  const headings = ["Node", "State", "Height", "Votes by view", "Gossip in / out", ...(hasControls ? ["Faults", "Actions"] : [])];
  render("nodes", table(headings, nodes.map((node) => makeRow(chain, node))));
  const problems = nodes.flatMap(({ name, status }) => Object.entries(status?.problems ?? {}).map(([kind, text]) => [`${name}: `, code(kind), ` ${text}`]));
  render("problems", [...listNetworkProblems(known), ...listObjections(known), ...problems].map((problem) => html("li", {}, problem)));
}

/** Only a node that answers can say whether it has a seat. */
export function describeRole({ role, rollup, status }) {
  if (status?.executes) return status.seat === null ? `${status.executes} node, no seat` : `${status.executes} executor`;
  return rollup ? `${rollup} node` : role.replace("_", " ");
}

function makeRow(chain, node) {
  const { name, state, status, member, tone, condition } = node;
  const stake = chain.stakes.find((each) => each.name === name);
  const faults = chain.cluster?.faults.filter(({ nodes }) => nodes.includes(name)).map(({ text }) => text).join("; ");
  const cells = [
    [html("b", {}, name), " ", stake ? describeStake(stake) : html("span", { class: "muted role" }, describeRole(node))],
    statusLabel(tone, condition),
    status ? formatNumber(status.height) : "–",
    member && chain.status && drawVotes(chain, member),
    status ? `${formatNumber(status.gossip.received)} / ${formatNumber(status.gossip.published)}` : "–",
  ];
  if (!hasControls) return cells;
  return [...cells, faults && html("span", { class: "fault", title: faults }, faults), state && makeNodeButtons(node, chain.cluster.nodes.length > 1)];
}

/** Lists the latest objection of the page's node to each leader, among the shown views that were nullified. */
function listObjections({ status, views, committee }) {
  const byLeader = new Map();
  for (const { view, abstention, certificates, is_objection: isObjection } of views) {
    if (!isObjection || !certificates.includes("nullify") || view <= status.view - SHOWN_VIEWS) continue;
    const leader = committee.leader_schedule[view % committee.leader_schedule.length];
    byLeader.set(leader, `In view ${view}, ${status.name} ${abstention}.`);
  }
  return [...byLeader.values()];
}

function listNetworkProblems({ status, cluster }) {
  return [
    ...Object.values(status.warnings ?? {}).map((text) => `${text}.`),
    status.halt_reason && `Leaders propose only empty blocks: ${status.halt_reason}.`,
    ...status.rollups.map(({ name, is_suspended: isSuspended }) => isSuspended && `Bundles on ${name} abort because its executors missed a deadline.`),
    ...(cluster?.faults ?? []).map(({ nodes, text }) => !nodes.length && `The L1 provider has the fault ${text}.`),
  ].filter(Boolean);
}

/** The page follows the most advanced node, so the network is live as long as that node advances. */
function summarize(chain, nodes) {
  const { status, committee, advancedAt } = chain;
  if (!status.problems) return ["slow", "Connecting", ""];
  const troubled = nodes.filter(({ tone }) => !["healthy", "unknown"].includes(tone));
  const details = [...troubled.map(({ name, condition }) => `${name} is ${condition}.`), ...listNetworkProblems(chain)].join(" ");
  const isWaiting = performance.now() - advancedAt > 1000 * SLOW_SECONDS;
  const alarmed = nodes.find((node) => node.status?.alarm);
  if (alarmed) return ["unhealthy", "Alarm", `${alarmed.name} has detected a safety violation: ${alarmed.status.alarm}`];
  if ("stalled" in status.problems || (isWaiting && troubled.length)) {
    const quorum = `A block needs ${committee.quorum_power} of ${committee.total_power} units of voting power.`;
    return ["unhealthy", "Stalled", `${hasControls ? "No node is beyond" : `${status.name} is at`} height ${status.height}. ${quorum} ${details}`];
  }
  const voters = nodes.filter((node) => node.member && node.state === "running" && node.status);
  if (voters.length && voters.every((node) => "no_quorum" in node.status.problems)) {
    return ["unhealthy", "No quorum", `${voters[0].name} reports that ${voters[0].status.problems.no_quorum}. ${details}`];
  }
  if (isWaiting) return ["slow", "Waiting", `No block has been certified for more than ${SLOW_SECONDS} s. ${details}`];
  return [details ? "slow" : "healthy", "Live", details || "Blocks are being finalized and certified."];
}
