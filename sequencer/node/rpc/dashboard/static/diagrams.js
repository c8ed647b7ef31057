// Draws the blocks of each rollup, the votes of each view, and small line charts.

import { searchUrl, svg } from "./dom.js";
import { explainReason } from "./reasons.js";

const LABEL_WIDTH = 76;
const AXIS_HEIGHT = 20;
const ROLLUP_HEIGHT = 38;
const BLOCK_WIDTH = 62;
const GAP_WIDTH = 32;
const BUNDLES_PER_BLOCK = 3;
const BUNDLE_SPACING = 16;
const VOTE_SIZE = 15;
export const SHOWN_VIEWS = 16;
/** A validator can cast two kinds of vote in a view. The later one in this list determines the colour. */
const VOTE_KINDS = ["notarize", "finalize", "nullify"];

const truncate = (name) => (name.length > 10 ? `${name.slice(0, 9)}…` : name);
const label = (y, name) => svg("text", { class: "label", x: 0, y }, truncate(name), svg("title", {}, name));

/**
 * Draws a row per rollup and a column per block, newest on the right. A run of empty blocks takes one column.
 * The bundles that are `waiting` for a block follow in a last column.
 */
export function drawBlocks(chain, waiting, width) {
  const { rollups } = chain.status;
  const rows = new Map(rollups.map(({ name }, row) => [name, AXIS_HEIGHT + (row + 0.5) * ROLLUP_HEIGHT]));
  const parts = rollups.map(({ name, kind, evm_chain_id: chainId }) => {
    const y = rows.get(name);
    return [
      label(y - 1, name),
      svg("text", { class: "sublabel", x: 0, y: y + 12 }, chainId ? `${kind === "external" ? "ext. " : ""}EVM ${chainId}` : kind),
      svg("line", { class: "rail", x1: LABEL_WIDTH, x2: width, y1: y, y2: y }),
    ];
  });
  const columns = [];
  let [right, next] = [width, chain.height + 1];
  if (waiting.length) {
    const columnWidth = Math.max(BLOCK_WIDTH, BUNDLE_SPACING * waiting.length);
    right -= columnWidth;
    columns.push(drawWaiting(waiting, right + columnWidth / 2, rows));
  }
  for (const block of chain.activeBlocks.toReversed()) {
    const empty = next - block.height - 1;
    if (right - BLOCK_WIDTH - (empty && GAP_WIDTH) < LABEL_WIDTH) break;
    if (empty) {
      right -= GAP_WIDTH;
      const title = svg("title", {}, `${empty} blocks without new bundles`);
      columns.unshift(svg("text", { x: right + GAP_WIDTH / 2, y: 11 }, `+${empty}`, title));
    }
    right -= BLOCK_WIDTH;
    columns.unshift(drawBlock(block, right + BLOCK_WIDTH / 2, rows));
    next = block.height;
  }
  if (!columns.length) columns.push(svg("text", { x: (width + LABEL_WIDTH) / 2, y: 11 }, "The latest blocks have no new bundles."));
  return svg("svg", { width, height: AXIS_HEIGHT + rollups.length * ROLLUP_HEIGHT }, parts, columns);
}

function drawBlock({ height, count, legCounts, transactions }, x, rows) {
  const isCrowded = count > BUNDLES_PER_BLOCK;
  const shown = transactions.filter(({ rollups }) => rollups.length).slice(0, isCrowded ? 2 : BUNDLES_PER_BLOCK);
  const boxes = [...legCounts].map(([rollup, legs]) => {
    const y = rows.get(rollup);
    const box = { class: "block", x: x - BLOCK_WIDTH / 2 + 3, y: y - 13, width: BLOCK_WIDTH - 6, height: 26, rx: 6 };
    return [
      svg("rect", box, svg("title", {}, `${rollup} has ${legs} of the legs in block ${height}`)),
      isCrowded && svg("text", { x: x + 14, y: y + 4 }, legs),
    ];
  });
  const bundles = shown.map((transaction, index) => {
    const offset = isCrowded ? 12 * index - 19 : BUNDLE_SPACING * (index - (shown.length - 1) / 2);
    return drawBundle(transaction, x + offset, transaction.rollups.map((rollup) => rows.get(rollup)));
  });
  return svg("g", {}, svg("a", { href: searchUrl(height) }, svg("text", { x, y: 11 }, height), boxes), bundles);
}

function drawWaiting(waiting, x, rows) {
  const bundles = waiting.map(({ id, rollups }, index) => {
    const offset = BUNDLE_SPACING * (index - (waiting.length - 1) / 2);
    return drawBundle({ id, status: "waiting", reason: "" }, x + offset, rollups.map((rollup) => rows.get(rollup)));
  });
  return svg("g", {}, svg("text", { class: "waiting", x, y: 11 }, "waiting"), bundles);
}

function drawBundle({ id, status, reason, failedChain }, x, ys) {
  return svg(
    "a",
    { class: `bundle ${status}`, href: searchUrl(id) },
    svg("title", {}, `${id.slice(0, 10)} ${status}. ${reason && explainReason(status, reason, failedChain)}`),
    svg("line", { x1: x, x2: x, y1: Math.min(...ys), y2: Math.max(...ys) }),
    ys.map((y) => svg("circle", { cx: x, cy: y, r: 4.5 })),
  );
}

/** Draws one validator's votes in the latest views, as the page's node has seen them. Only a peer `isHeard` directly. */
export function drawVotes({ status, views, blocks, committee }, { index, name }, isHeard) {
  const { validators, leader_schedule: schedule } = committee;
  const last = Math.max(status.view, views.at(-1)?.view ?? 0);
  const first = Math.max(views[0]?.view ?? last, last - SHOWN_VIEWS + 1);
  const [size, parts] = [VOTE_SIZE - 2, []];
  for (let view = first; view <= last; view++) {
    const x = (view - first) * VOTE_SIZE;
    const votes = views.find((each) => each.view === view);
    const height = blocks.find((each) => each.epoch === status.epoch && each.view === view)?.height;
    const leader = schedule[view % schedule.length];
    const kinds = VOTE_KINDS.filter((kind) => votes?.[kind].includes(index));
    const summary = `View ${view}, led by ${validators[leader].name}. Quorums: ${votes?.certificates.join(", ") || "none"}.`;
    const abstention = votes?.abstention ? ` ${status.name} ${votes.abstention}.` : "";
    const seen = `Votes of ${name} that ${status.name} has ${isHeard ? "received" : "seen in certificates"}: ${kinds.join(", ") || "none"}.`;
    const title = svg("title", {}, `${summary} ${seen}${abstention}`);
    const cell = svg("rect", { class: `vote ${kinds.at(-1) ?? (isHeard ? "absent" : "unknown")}`, x, width: size, height: size, rx: 3 }, title);
    const dot = leader === index && svg("circle", { class: "leader", cx: x + size / 2, cy: size / 2, r: 2.5 });
    parts.push(svg("a", { href: height ? searchUrl(height) : false, tabindex: -1 }, cell, dot));
  }
  return svg("svg", { width: SHOWN_VIEWS * VOTE_SIZE, height: size, viewBox: `0 0 ${SHOWN_VIEWS * VOTE_SIZE} ${size}` }, parts);
}

/** Draws values from left to right, on a scale from zero to their maximum. */
export function drawSparkline(values) {
  const top = Math.max(1, ...values);
  const points = values.map((value, index) => `${(100 * index) / Math.max(1, values.length - 1)},${27 - (25 * value) / top}`);
  return svg(
    "svg",
    { viewBox: "0 0 100 28", preserveAspectRatio: "none", "aria-hidden": "true" },
    values.length > 1 && svg("polygon", { class: "area", points: `0,28 ${points.join(" ")} 100,28` }),
    svg("polyline", { class: "curve", points: points.join(" ") }),
  );
}
