// Decides whether something that the page's node lacks is absent from the whole network.

import { hasControls } from "./controls.js";
import { note } from "./dom.js";
import { call } from "./rpc.js";

/**
 * Makes some reads at every node of a devnet, and returns what the nodes have `found` as {node, rollup, result}, and the
 * names of the `silent` ones. A read is {method, params}, with a `rollup` of seq_status if it goes to an EVM chain.
 *
 * Each read must find its object at every stage, from the mempool to a block. One answer of a node then shows whether
 * that node has it, and no change can slip between two requests. A node's own page cannot ask any other node.
 */
export async function askAllNodes(chain, reads) {
  if (!hasControls) return { found: [], silent: undefined };
  const surveys = await Promise.all(reads.map((read) => survey(chain, read)));
  return { found: surveys.flatMap(({ found }) => found), silent: [...new Set(surveys.flatMap(({ silent }) => silent))] };
}

async function survey({ cluster }, { method, params, rollup }) {
  const { answers, silent } = await call("cluster_survey", { method, params }, rollup ? `evm/${rollup.name}` : "./");
  const found = Object.entries(answers).filter(([, result]) => result && result.status !== "unknown");
  const isExempt = (node) => rollup?.kind === "external" && cluster?.nodes.some((each) => each.name === node && each.rollup !== rollup.name);
  return { found: found.map(([node, result]) => ({ node, rollup, result })), silent: silent.filter((node) => !isExempt(node)) };
}

/** Returns the result of a search that has found nothing. It is "Not found" only if every node that could know has answered. */
export function reportAbsence(text, silent) {
  if (!silent) return ["Unknown", text, note("Another node may have it, but this page can ask only its own.")];
  if (silent.length) return ["Unknown", text, note(`It may be at a node that does not answer: ${silent.join(", ")}.`)];
  return ["Not found", text];
}

export const nameNodes = (found) => [...new Set(found.map(({ node }) => node))].join(", ");

/** Describes something that only other nodes can show, because the page's node is behind them or has pruned it. */
export const noteElsewhere = (found) => note(`The node that this page follows lacks it, but these nodes have it: ${nameNodes(found)}.`);
