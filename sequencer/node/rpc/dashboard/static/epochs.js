// Shows how the committee has changed in the latest epochs, and how it will change in the next.

import { formatNumber, heightLink, render, renderCard, table } from "./dom.js";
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
  return changes.join(", ") || "no change";
}

/** Returns the oldest recent committee that the node knows. It knows none from before an upgrade. */
async function findOldest(current) {
  for (let epoch = Math.max(0, current.epoch - RECENT_EPOCHS); epoch < current.epoch; epoch++) {
    const found = await call("seq_validators", { epoch }).catch(() => null);
    if (found) return found;
  }
  return current;
}

let shownEpoch;

/** Redraws when the epoch has changed. `committee` is the result of seq_validators. */
export async function updateEpochs({ committee }) {
  if (!committee || committee.epoch === shownEpoch) return;
  const { epoch, validators } = committee;
  const oldest = await findOldest(committee);
  const [next, ends] = await Promise.all([
    call("seq_validators", { epoch: epoch + 1 }),
    call("seq_getEpochChanges", { from: oldest.epoch, limit: RECENT_EPOCHS }),
  ]);
  render("next-epoch", `Committee of the next epoch: ${describeChange(validators, next.validators)}.`);
  const rows = ends.map((end, index) => [
    formatNumber(end.epoch + 1),
    heightLink(end.height + 1),
    new Date(end.time_ms).toLocaleTimeString(),
    describeChange(ends[index - 1]?.next_validators ?? oldest.validators, end.next_validators),
  ]);
  renderCard("epochs", rows.length, table(["Epoch", "First block", "Began", "Committee"], rows.reverse()));
  // The node may not have stored the newest change yet.
  if (oldest.epoch + ends.length >= epoch) shownEpoch = epoch;
}
