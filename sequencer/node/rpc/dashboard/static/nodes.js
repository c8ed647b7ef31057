// Shows a row for each node, and the banner that sums them up. A devnet knows the status of all its nodes, whereas a
// node's own dashboard knows only which of the others it is connected to. The banner names each injected fault, and
// the symptoms that the devnet attributes to those faults are collapsed.

import { hasControls, makeNodeButtons } from "./controls.js";
import { drawVotes, SHOWN_VIEWS } from "./diagrams.js";
import { code, formatNumber, html, note, render, statusLabel, table } from "./dom.js";
import { describeStake } from "./staking.js";

export const SLOW_SECONDS = 5;
/** By this time after the last block, a punctual poll has shown whether the chain is slow. */
const LATE_SECONDS = SLOW_SECONDS + 2;
/** Healthy nodes differ by a few blocks, because their answers are not simultaneous. */
const MAX_LAG_BLOCKS = 5;
/** An executor whose rollup is idle receives its blocks in groups. */
const MAX_EXECUTOR_LAG_BLOCKS = 32;
const MAX_CANDIDATES = 16;
const MAX_NAMES_IN_BANNER = 5;

/** The peer name of a validator that joined after the genesis ends in #ID. */
export const isAmong = (connected, name) => connected.some((peer) => peer.split("#")[0] === name);

/** A validator sends its votes to the validators that it reaches. Other nodes see only those in certificates. */
const isHeard = (observer, name) => observer.role === "validator" && (observer.name === name || isAmong(observer.connected, name));

/** Returns the nodes of the devnet, followed by the other validators and candidates. */
function listNodes({ status, committee, stakes, cluster }) {
  const own = status.problems ? { state: "running", status } : { state: "unreachable" };
  const known = cluster?.nodes ?? (hasControls ? [] : [{ name: status.name, role: status.role, ...own }]);
  const nodes = new Map(known.map((node) => [node.name, node]));
  for (const { name } of [...committee.validators, ...stakes.slice(0, committee.validators.length + MAX_CANDIDATES)]) {
    if (!nodes.has(name)) nodes.set(name, { name, role: "validator" });
  }
  const sides = findSides(cluster?.faults ?? []);
  const highest = Math.max(...known.map((node) => node.status?.height ?? 0));
  return [...nodes.values()].map((node) => {
    const member = committee.validators.find(({ name }) => name === node.name);
    const [tone, condition, symptoms] = assess(node, member, status, highest);
    const isExplained = symptoms?.every((symptom) => node.explained?.includes(symptom));
    return { ...node, member, tone, condition, isExplained, side: sides.get(node.name) };
  });
}

/** Returns a number for each node that a partition affects. Nodes share it if no partition tells them apart. */
function findSides(faults) {
  const partitions = faults.filter(({ kind }) => kind === "partition");
  const names = [...new Set(partitions.flatMap(({ nodes }) => nodes))];
  const places = names.map((name) => String(partitions.map(({ groups }) => groups.findIndex((group) => group.includes(name)))));
  const distinct = [...new Set(places)];
  return new Map(names.map((name, index) => [name, distinct.indexOf(places[index]) + 1]));
}

/** Returns a tone, a phrase that can follow "val0 is", and its symptoms if a fault can cause them. */
function assess({ name, state, status, is_user_node: isUserNode }, member, observer, highest) {
  if (state && state !== "running") return [state, state, [state]];
  if (status) {
    const problems = Object.keys(status.problems);
    const maxLag = status.executes ? MAX_EXECUTOR_LAG_BLOCKS : MAX_LAG_BLOCKS;
    if (highest - status.height > maxLag) return ["slow", `${formatNumber(highest - status.height)} blocks behind`, ["catching_up", ...problems]];
    if ("stalled" in status.problems) return ["unhealthy", "stalled", problems];
    return problems.length ? ["unhealthy", "unhealthy", problems] : ["healthy", "running"];
  }
  if (state && !isUserNode) return ["slow", "not responding", ["unresponsive"]];
  if (isAmong(observer.connected, name)) return ["healthy", "connected"];
  // Only a validator connects to all other validators.
  return member && observer.problems && observer.role === "validator" ? ["slow", "not connected", ["no_peers"]] : ["unknown", "unknown"];
}

/** `error` is the reason why the last update failed, if it did. */
export function renderNodes(chain, error) {
  // A node that has stopped answering vouches for nothing, but the buttons must appear even if every node is down.
  const { name, role } = chain.status ?? {};
  const status = chain.status && !error ? chain.status : { name, role, connected: [], rollups: [] };
  const known = { ...chain, status, committee: chain.committee ?? { validators: [] } };
  const nodes = chain.status || chain.cluster ? listNodes(known) : [];
  const failure = error && [...(chain.cluster?.summary ?? []), `The last request failed: ${error.message}`].join(" ");
  const [tone, title, summary] = failure ? ["unhealthy", "Disconnected", failure] : summarize(known, nodes);
  render("health", html("div", { class: `banner ${tone}` }, statusLabel(tone, title), summary));
  const headings = ["Node", "State", "Height", "Votes by view", "Gossip in / out", ...(hasControls ? ["Actions"] : [])];
  const unlisted = chain.stakes.filter((stake) => !nodes.some((node) => node.name === stake.name)).length;
  document.getElementById("next-epoch").hidden = Boolean(error);
  render("nodes", table(headings, nodes.map((node) => makeRow(chain, node, !error))), unlisted > 0 && note(`Candidates that are not listed: ${formatNumber(unlisted)}.`));
  const reports = listReports(nodes);
  const problems = mergeReports(reports.filter(({ isExplained }) => !isExplained));
  const symptoms = mergeReports(reports.filter(({ isExplained }) => isExplained));
  render("problems", [...problems, ...listObjections(known)].map((problem) => html("li", {}, problem)));
  render("symptoms", symptoms.map((symptom) => html("li", {}, symptom)));
  document.getElementById("symptoms").closest("details").hidden = !symptoms.length;
}

/** Returns the problems and warnings of all nodes. */
function listReports(nodes) {
  return nodes.flatMap(({ name, status, explained = [] }) => {
    const texts = Object.entries({ ...status?.problems, ...status?.warnings });
    return texts.map(([kind, text]) => ({ name, kind, text, isExplained: explained.includes(kind) }));
  });
}

/** Returns one line for each report, with all nodes that make it. */
function mergeReports(reports) {
  return groupNames(reports, ({ kind, text }) => `${kind} ${text}`).map(({ names, kind, text }) => [`${names.join(", ")}: `, code(kind), ` ${text}`]);
}

/** Returns the first item with each key, extended by the `names` of all items with that key. */
function groupNames(items, getKey) {
  const groups = new Map();
  for (const item of items) {
    const key = getKey(item);
    if (!groups.has(key)) groups.set(key, { ...item, names: [] });
    groups.get(key).names.push(item.name);
  }
  return [...groups.values()];
}

function joinNames(names) {
  const shown = names.slice(0, MAX_NAMES_IN_BANNER);
  if (names.length > shown.length) shown.push(`${names.length - shown.length} more`);
  return new Intl.ListFormat("en-GB").format(shown);
}

/** Only a node that answers can say whether it has a seat. */
export function describeRole({ role, rollup, status }) {
  if (status?.executes) return status.seat === null ? `${status.executes} node, no seat` : `${status.executes} executor`;
  return rollup ? `${rollup} node` : role.replace("_", " ");
}

function makeRow(chain, node, hasVotes) {
  const { name, state, status, member, tone, condition, side } = node;
  const stake = chain.stakes.find((each) => each.name === name);
  const cells = [
    [html("b", {}, name), " ", stake ? describeStake(stake) : html("span", { class: "muted role" }, describeRole(node))],
    [statusLabel(tone, condition), side && html("span", { class: "muted role side" }, `side ${side}`)],
    status ? formatNumber(status.height) : "–",
    member && chain.status && hasVotes && drawVotes(chain, member, isHeard(chain.status, name)),
    status ? `${formatNumber(status.gossip.received)} / ${formatNumber(status.gossip.published)}` : "–",
  ];
  if (!hasControls) return cells;
  return [...cells, state && makeNodeButtons(node, chain.cluster.nodes.length > 1)];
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

/** Returns a sentence for each rollup that has lost its majority of executors. Only a devnet knows their states. */
function describeLostMajorities(directory, nodes) {
  return (directory?.rollups ?? []).flatMap(({ name, seats }) => {
    const own = nodes.filter(({ rollup }) => rollup === name);
    const down = own.filter(({ state, status }) => state !== "running" || status?.problems.no_peers);
    // A node that is down cannot say whether it has a seat, so it accounts only for a seat that no working node has.
    const working = new Set(own.filter((node) => !down.includes(node) && Number.isInteger(node.status?.seat)).map(({ status }) => status.seat));
    const lost = Math.min(down.length, seats.length - working.size);
    const threshold = Math.ceil(seats.length / 2);
    if (seats.length - lost >= threshold) return [];
    return seats.length > 1 ? `${name} needs ${threshold} of its ${seats.length} executors.` : `${name} needs its executor.`;
  });
}

/** Names the faults, and then what they do not explain. The list below the nodes has the whole reports. */
function describeTrouble({ status, cluster, directory }, nodes, troubled) {
  const conditions = groupNames(troubled.filter(({ isExplained }) => !isExplained), ({ condition }) => condition);
  const suspended = status.rollups.filter((rollup) => rollup.is_suspended).map(({ name }) => name);
  return [
    ...(cluster?.summary ?? []),
    ...conditions.map(({ names, condition }) => `${joinNames(names)} ${names.length > 1 ? "are" : "is"} ${condition}.`),
    ...describeLostMajorities(directory, nodes),
    status.halt_reason && `Leaders propose only empty blocks: ${status.halt_reason}.`,
    suspended.length && `Bundles on ${joinNames(suspended)} abort because the executors let one time out.`,
    listReports(nodes).some(({ isExplained }) => !isExplained) && "See the reports under Nodes.",
  ].filter(Boolean).join(" ");
}

/** The page follows the most advanced node, so the network is live as long as that node advances. */
function summarize(chain, nodes) {
  const { status, committee, advancedAt, hasAdvanced, quietMs } = chain;
  if (!status.problems) return ["slow", "Connecting", ""];
  const troubled = nodes.filter(({ tone }) => !["healthy", "unknown"].includes(tone));
  const details = describeTrouble(chain, nodes, troubled);
  const isWaiting = quietMs > 1000 * SLOW_SECONDS;
  const troubledPower = troubled.reduce((sum, { member }) => sum + Number(member?.power ?? 0), 0);
  const lacksQuorum = committee.total_power - troubledPower < committee.quorum_power;
  const alarmed = nodes.find((node) => node.status?.alarm);
  if (alarmed) return ["unhealthy", "Alarm", `${alarmed.name} has detected a safety violation: ${alarmed.status.alarm}`];
  const quorum = `A block needs ${committee.quorum_power} of ${committee.total_power} units of voting power.`;
  if ("stalled" in status.problems || (isWaiting && lacksQuorum)) return ["unhealthy", "Stalled", `${details} ${quorum}`];
  const voters = nodes.filter((node) => node.member && node.state === "running" && node.status);
  if (voters.length && voters.every((node) => "no_quorum" in node.status.problems)) {
    return ["unhealthy", "No quorum", `${details} ${quorum}`];
  }
  if (isWaiting) return ["slow", "Waiting", `${details} No block has been certified for ${SLOW_SECONDS} s.`];
  // If the page itself is late, it does not know whether blocks are being made.
  if (!hasAdvanced || performance.now() - advancedAt > 1000 * LATE_SECONDS) return ["slow", "Connecting", details];
  return [details ? "slow" : "healthy", "Live", details || "Blocks are being finalized and certified."];
}
