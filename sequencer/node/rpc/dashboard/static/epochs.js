// Shows how the committee has changed in the latest epochs, and how it will change in the next.

import { formatNumber, heightLink, render, renderCard, table } from "./dom.js";
import { call, ifNotFound } from "./rpc.js";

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

/** Returns the recent committees that the node knows, oldest first. It may know none from before an upgrade. */
async function listCommittees(current) {
  const committees = [current];
  while (committees[0].epoch > Math.max(0, current.epoch - RECENT_EPOCHS)) {
    const found = await call("seq_validators", { epoch: committees[0].epoch - 1 }).catch(ifNotFound(null));
    if (!found) break;
    committees.unshift(found);
  }
  return committees;
}

/** Returns the stored ends of the epochs from `first` up to, but not including, `current`. An upgrade ends a page. */
async function listEnds(first, current) {
  const ends = [];
  while (first + ends.length < current) {
    const from = first + ends.length;
    const page = await call("seq_getEpochChanges", { from, limit: current - from });
    if (page.length === 0) break;
    ends.push(...page);
  }
  return ends;
}

let shownEpoch;

/** Redraws when the epoch has changed. `committee` is the result of seq_validators. */
export async function updateEpochs({ committee }) {
  if (!committee || committee.epoch === shownEpoch) return;
  const { epoch, validators } = committee;
  const committees = await listCommittees(committee);
  const [oldest] = committees;
  const [next, ends] = await Promise.all([call("seq_validators", { epoch: epoch + 1 }), listEnds(oldest.epoch, epoch)]);
  render("next-epoch", `Committee of the next epoch: ${describeChange(validators, next.validators)}.`);
  const rows = ends.map((end, index) => [
    formatNumber(end.epoch + 1),
    heightLink(end.height + 1),
    new Date(end.time_ms).toLocaleTimeString(),
    describeChange(committees[index].validators, committees[index + 1].validators),
  ]);
  renderCard("epochs", rows.length, table(["Epoch", "First block", "Began", "Committee"], rows.reverse()));
  // The node may not have stored the newest change yet.
  if (oldest.epoch + ends.length >= epoch) shownEpoch = epoch;
}
