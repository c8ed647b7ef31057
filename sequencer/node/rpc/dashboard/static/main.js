// Starts the dashboard. It polls instead of using /events, so that each request can go to a different node of a devnet.

import { updateBridge } from "./bridge.js";
import { Chain } from "./chain.js";
import { hasControls, renderControls, startControls } from "./controls.js";
import { searchUrl } from "./dom.js";
import { updateEpochs } from "./epochs.js";
import { renderOverview } from "./overview.js";
import { call, repeat } from "./rpc.js";
import { showSearchResult } from "./search.js";
import { updateSecurity } from "./security.js";
import { updateSolvency } from "./solvency.js";
import { refreshStaking } from "./staking.js";

const BLOCKS_POLL_MS = 500;
const CLUSTER_POLL_MS = 1000;
const STAKING_POLL_MS = 2000;
const METRICS_POLL_MS = 2000;

const chain = new Chain();
let failure;

async function refresh() {
  const previous = chain.status;
  failure = await chain.update().catch((error) => error);
  if (previous && previous.revert_count !== chain.status.revert_count) showSearchResult(chain, { shouldScroll: false });
  renderOverview(chain, failure);
}

async function refreshCluster() {
  chain.cluster = await call("cluster_status").catch(() => ({ summary: [], nodes: [] }));
  chain.nodeUrl = chain.cluster.nodes.find(({ status }) => status)?.rpc;
  renderControls(chain.cluster);
  renderOverview(chain, failure);
}

document.getElementById("search").addEventListener("submit", (event) => {
  event.preventDefault();
  const url = searchUrl(event.target.elements.query.value.trim());
  if (url === location.hash) showSearchResult(chain);
  else location.hash = url;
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
repeat(() => refreshStaking(chain).catch(() => {}), STAKING_POLL_MS); // The banner reports a node that is down.
// The call fails on a network without an L1.
repeat(() => updateBridge().catch(() => {}), METRICS_POLL_MS);
// The banner already reports a failed request.
repeat(() => updateEpochs(chain).catch(() => {}), BLOCKS_POLL_MS);
// A proxy may hide the metrics. The latency then stays blank, and the banner reports a node that is down.
repeat(() => chain.updateLatency().catch(() => {}), METRICS_POLL_MS);
repeat(() => updateSecurity().catch(() => {}), METRICS_POLL_MS);
repeat(() => updateSolvency().catch(() => {}), METRICS_POLL_MS);
