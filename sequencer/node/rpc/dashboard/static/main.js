// Starts the dashboard. It polls instead of using /events, so that each request can go to a different node of a devnet.

import { updateBridge } from "./bridge.js";
import { Chain } from "./chain.js";
import { hasControls, renderControls, startControls } from "./controls.js";
import { render, searchUrl } from "./dom.js";
import { updateEpochs } from "./epochs.js";
import { renderOverview } from "./overview.js";
import { call, repeat } from "./rpc.js";
import { followSearchResult, showSearchResult } from "./search.js";
import { updateSecurity } from "./security.js";
import { updateSolvency } from "./solvency.js";
import { refreshStaking } from "./staking.js";

const BLOCKS_POLL_MS = 500;
const CLUSTER_POLL_MS = 1000;
const CARD_POLL_MS = 2000;

const chain = new Chain();
let failure;

async function refresh() {
  failure = await chain.update().catch((error) => error);
  renderOverview(chain, failure);
}

async function refreshCluster() {
  chain.cluster = await call("cluster_status").catch(() => undefined); // The banner reports a devnet that has stopped.
  chain.nodeUrl = chain.cluster?.nodes.find(({ status }) => status)?.rpc;
  renderControls(chain.cluster);
  renderOverview(chain, failure);
}

/** Keeps the card around the element with this id up to date, and marks it for as long as that fails. */
function followCard(id, update, pauseMs = CARD_POLL_MS) {
  const card = document.getElementById(id).closest("section");
  const mark = (isOutdated) => {
    card.classList.toggle("outdated", isOutdated);
    // A card is hidden if there is nothing to show, which a failed request leaves open.
    const unknown = [...document.querySelectorAll("section.outdated[hidden] h2")].map(({ textContent }) => textContent);
    render("unloaded", unknown.length > 0 && `These cards are hidden, but may have content that cannot be loaded now: ${unknown.join(", ")}.`);
  };
  repeat(() => update(chain).then(() => mark(Boolean(failure)), () => mark(true)), pauseMs);
}

/** The browser reports no change if the fragment stays the same, but the reader still expects to see the result. */
function navigate(url) {
  if (url === location.hash) showSearchResult(chain);
  else location.hash = url;
}

document.getElementById("search").addEventListener("submit", (event) => {
  event.preventDefault();
  navigate(searchUrl(event.target.elements.query.value.trim()));
});
document.addEventListener("click", ({ target }) => {
  if (target.closest("a")?.getAttribute("href") === location.hash) showSearchResult(chain);
});
addEventListener("hashchange", () => showSearchResult(chain));
addEventListener("resize", () => renderOverview(chain, failure));
if (hasControls) {
  startControls(refreshCluster);
  await refreshCluster();
  repeat(refreshCluster, CLUSTER_POLL_MS);
} else {
  chain.nodeUrl = new URL("./", location.href);
}

await refresh();
showSearchResult(chain);
repeat(refresh, BLOCKS_POLL_MS);
followSearchResult(chain);
followCard("slashings", refreshStaking);
followCard("epochs", updateEpochs, BLOCKS_POLL_MS);
followCard("bridge", updateBridge);
followCard("security", updateSecurity);
followCard("solvency", updateSolvency);
// A node that is behind refuses, and is asked again.
if (hasControls) repeat(() => chain.updateDirectory().catch(() => {}), CARD_POLL_MS);
// A proxy may hide the metrics. The latency then stays blank, and the banner reports a node that is down.
repeat(() => chain.updateLatency().catch(() => {}), CARD_POLL_MS);
