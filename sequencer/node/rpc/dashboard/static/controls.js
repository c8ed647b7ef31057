// The buttons that send sample bundles and inject faults. Only a devnet's control server enables them.

import { html, note, render } from "./dom.js";
import { call } from "./rpc.js";

export const hasControls = !document.getElementById("controls").hidden;

/** The devnet runs one fault command at a time, so a second click would only queue a surprise. */
let isChangingFaults = false;

const isFault = (method) => method.startsWith("fault_");

/** A button that is `disabled` would lose the focus. */
const button = (text, method, params = {}, isEnabled = true) =>
  html("button", {
    "data-method": method,
    "data-params": JSON.stringify(params),
    "aria-label": params.node ? `${text} ${params.node}` : false,
    "aria-disabled": (!isEnabled || (isFault(method) && isChangingFaults)) && "true",
  }, text);

/** Handles the clicks on all buttons of this module, and calls `onDone` after each. */
export function startControls(onDone) {
  document.addEventListener("click", async ({ target }) => {
    const { method, params } = target.closest("button:not([aria-disabled])")?.dataset ?? {};
    if (!method || (isFault(method) && isChangingFaults)) return;
    render("control-error");
    if (isFault(method)) isChangingFaults = true;
    // A node can take long to start, and the devnet limits that time itself.
    await call(method, JSON.parse(params), isFault(method) ? "control" : "./", null).catch((error) => render("control-error", error.message));
    if (isFault(method)) isChangingFaults = false;
    await onDone();
  });
}

const describeSamples = ({ commit, abort }) =>
  note(`The next bundle that commits uses ${commit.join(" and ")}, and the next that aborts uses ${abort.join(" and ")}.`);

export function renderControls({ nodes, next_samples: samples } = { nodes: [] }) {
  const group = (title, ...buttons) => html("div", { class: "group" }, html("h2", {}, title), buttons);
  const validators = nodes.filter(({ role }) => role === "validator").map(({ name }) => name);
  const half = Math.ceil(validators.length / 2);
  const groups = [validators.slice(0, half), validators.slice(half)];
  render(
    "controls",
    group("Send a bundle", button("That commits", "sample_send", { outcome: "commit" }), button("That aborts", "sample_send", { outcome: "abort" })),
    group("Network", button("Partition", "fault_partition", { groups }, validators.length > 1), button("Heal", "fault_heal", {}, !nodes.some(({ state }) => state === "starting"))),
    samples && describeSamples(samples),
  );
}

export function makeNodeButtons({ name, state }, hasPeers) {
  const isolate = button("Isolate", "fault_partition", { groups: [[name]] }, hasPeers);
  isolate.setAttribute("aria-label", `Isolate ${name}`);
  return [
    state === "dead" ? button("Restart", "fault_restart", { node: name }) : button("Kill", "fault_kill", { node: name }, state !== "starting"),
    state === "paused" ? button("Resume", "fault_resume", { node: name }) : button("Pause", "fault_pause", { node: name }, state === "running"),
    isolate,
  ];
}
