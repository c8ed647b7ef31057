// Shows how the supply of each asset was assigned to claims at the end of the latest epoch.

import { code, formatNumber, heightLink, html, render, statusLabel, table } from "./dom.js";
import { call, ifNotFound } from "./rpc.js";

/** The section stays hidden until the first epoch has ended. */
export async function updateSolvency() {
  const { epoch, height, assets } = await call("seq_getSolvency").catch(ifNotFound({ assets: [] }));
  document.getElementById("solvency-section").hidden = assets.length === 0;
  if (!assets.length) return;
  render(
    "solvency",
    table(["Asset", "Supply", "Balances", "In transit", "Withdrawn", "Remainder", "Claims", "Total"], assets.map(describeAsset)),
    html("p", { class: "note" }, `At the end of epoch ${formatNumber(epoch)}, height `, heightLink(height),
      ". The remainder is held by pools, contracts and external rollups. Ether is counted in gwei."),
  );
}

function describeAsset({ asset, supply, balances, in_transit: inTransit, withdrawn, remainder, claims, total }) {
  // Amounts are decimal strings, because they can exceed the precision of a number.
  const format = (amount) => BigInt(amount).toLocaleString("en-US");
  const verdict = total === supply ? statusLabel("healthy", "equals the supply") : statusLabel("unhealthy", format(total));
  return [code(asset), ...[supply, balances, inTransit, withdrawn, remainder, claims].map(format), verdict];
}
