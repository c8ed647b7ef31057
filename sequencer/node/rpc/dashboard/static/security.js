// Shows how far the steps of secured rollups have come. The section stays hidden on a network without them.

import { formatNumber, heightLink, html, render, statusLabel, table } from "./dom.js";
import { call } from "./rpc.js";

export async function updateSecurity() {
  const rollups = await call("seq_getSecurity");
  document.getElementById("security-section").hidden = rollups.length === 0;
  const windows = rollups.flatMap(({ name, windows }) => windows.map((window) => describeWindow(name, window)));
  render(
    "security",
    table(
      ["Rollup", "Security", "State", "Provisional height", "Final height", "Provisional steps", "Open windows", "Challenges"],
      rollups.map((rollup) => [
        rollup.name,
        rollup.security,
        describeState(rollup),
        heightLink(rollup.provisional_height),
        heightLink(rollup.final_height),
        formatNumber(rollup.provisional_steps),
        formatNumber(rollup.open_windows),
        `${formatNumber(rollup.queued_challenges)} queued, ${formatNumber(rollup.proven_frauds)} successful`,
      ]),
    ),
    ...rollups.filter(({ unbonded_seats: seats }) => seats.length > 0).map(({ name, unbonded_seats: seats }) =>
      html("p", { class: "note" }, `On ${name}, the signatures of ${seats.join(", ")} do not count, because they have no bond.`)),
    windows.length > 0 && html("p", { class: "note" }, describeClock(rollups[0].window_clock)),
    windows.length > 0 && table(["Open window", "Steps", "Asserted at", "Time left"], windows),
  );
}

function describeClock({ state, upload_price: price, max_upload_price: limit }) {
  if (state === "running") return "The window clock is running.";
  if (state === "cooldown") return "The window clock is stopped for a few more seconds, because uploads were too expensive.";
  return `The window clock is stopped, because the price of uploads is ${formatNumber(price)}. It runs at up to ${limit}.`;
}

function describeState({ queued_challenges: challenges, provisional_steps: steps }) {
  if (challenges > 0) return statusLabel("unhealthy", "Challenged");
  return steps > 0 ? statusLabel("pending", "Provisional") : statusLabel("healthy", "Final");
}

function describeWindow(name, { segment, steps, asserted_height: asserted, remaining_ms: remainingMs }) {
  const timeLeft = `${formatNumber(Math.ceil(remainingMs / 1000))} s`;
  return [`${name}, segment ${formatNumber(segment)}`, formatNumber(steps), heightLink(asserted), timeLeft];
}
