// The buttons that send sample bundles and inject faults. Only a devnet's control server enables them.

import { html, render, statusLabel } from "./dom.js";
import { call, repeat } from "./rpc.js";

const POLL_MS = 1000;

/** `onNodes` receives the devnet's nodes after each poll. */
export function startControls(onNodes) {
  let state = { faults: [], nodes: [] };
  let message = "";
  const refresh = async () => {
    state = await call("fault_list", {}, "control").catch(() => ({ faults: [], nodes: [] }));
    onNodes(state.nodes);
    render("controls", makeControls(state, message));
  };
  document.getElementById("controls").addEventListener("click", async ({ target }) => {
    const { method, params } = target.closest("button")?.dataset ?? {};
    if (!method) return;
    message = "";
    await call(method, JSON.parse(params), method.startsWith("fault_") ? "control" : "./").catch((error) => (message = error.message));
    await refresh();
  });
  repeat(refresh, POLL_MS);
}

function makeControls({ faults, nodes }, message) {
  const group = (title, ...buttons) => html("div", { class: "group" }, html("h2", {}, title), buttons);
  const button = (label, method, params = {}, isEnabled = true) =>
    html("button", { "data-method": method, "data-params": JSON.stringify(params), disabled: !isEnabled && "" }, label);
  const validators = nodes.filter(({ role }) => role === "validator").map(({ name }) => name);
  const half = Math.ceil(validators.length / 2);
  const groups = [validators.slice(0, half), validators.slice(half)];
  const listNodes = (fault) => (fault.groups?.length ? fault.groups : [fault.nodes]).map((names) => names.join(", ")).join(" | ");
  const active = faults.map((fault) => (fault.nodes.length ? `${fault.kind} (${listNodes(fault)})` : fault.kind)).join("; ");
  return [
    group(
      "Send a bundle",
      button("That commits", "sample_send", { outcome: "commit" }),
      button("That aborts", "sample_send", { outcome: "abort" }),
    ),
    group(
      "Nodes",
      nodes.map(({ name, state }) =>
        state === "dead"
          ? button(statusLabel(state, `Restart ${name}`), "fault_restart", { node: name })
          : button(statusLabel(state, `Kill ${name}`), "fault_kill", { node: name }),
      ),
    ),
    group("Network", button("Partition", "fault_partition", { groups }, validators.length > 1), button("Heal", "fault_heal")),
    active && html("p", { class: "note" }, `Active faults: ${active}`),
    message && html("p", { class: "note", role: "alert" }, message),
  ];
}
