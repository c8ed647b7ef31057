// Shows the current and the next committee, and how the committee changed in the latest epochs.

import { code, formatNumber, heightLink, html, render, table } from "./dom.js";
import { call } from "./rpc.js";

const RECENT_EPOCHS = 6;

/** Lists the differences between two committees. */
function describeChange(before, after) {
  const find = (members, name) => members.find((member) => member.name === name);
  const changes = after.flatMap(({ name, power, public_key: key }) => {
    const old = find(before, name);
    if (!old) return `${name} joins`;
    return [old.public_key !== key && `${name} has a new key`, old.power !== power && `${name} has power ${power}`].filter(Boolean);
  });
  changes.push(...before.filter(({ name }) => !find(after, name)).map(({ name }) => `${name} leaves`));
  return changes.join(", ") || "No change";
}

let shownEpoch;

/** Redraws both sections when the epoch has changed. `committee` is the result of seq_validators. */
export async function updateEpochs({ committee }) {
  if (!committee || committee.epoch === shownEpoch) return;
  const { epoch, validators, total_power: total } = committee;
  const first = Math.max(0, epoch - RECENT_EPOCHS);
  const [next, oldest, ends] = await Promise.all([
    call("seq_validators", { epoch: epoch + 1 }),
    call("seq_validators", { epoch: first }),
    call("seq_getEpochChanges", { from: first, limit: RECENT_EPOCHS }),
  ]);
  const members = validators.map(({ name, power, public_key: key }) => [name, code(key.slice(0, 10)), power, `${formatNumber((100 * power) / total)} %`]);
  render("committee-title", `Committee of epoch ${formatNumber(epoch)}`);
  render("committee", table(["Validator", "Key", "Power", "Share"], members),
    html("p", { class: "note" }, `Next epoch: ${describeChange(validators, next.validators)}.`));
  const rows = ends.map((end, index) => [
    formatNumber(end.epoch + 1),
    heightLink(end.height + 1),
    new Date(end.time_ms).toLocaleTimeString(),
    describeChange(ends[index - 1]?.next_validators ?? oldest.validators, end.next_validators),
  ]);
  render("epochs", rows.length ? table(["Epoch", "First block", "Began", "Committee"], rows.reverse())
    : html("p", { class: "note" }, "The first epoch has not ended yet."));
  // The node may not have stored the newest change yet.
  if (first + ends.length >= epoch) shownEpoch = epoch;
}
