// Shows the stakes of the validators and candidates, and the latest slashings.

import { code, formatNumber, heightLink, html, render, statusLabel, table } from "./dom.js";
import { call } from "./rpc.js";

const MAX_STAKES = 16;
const MAX_SLASHINGS = 5;

const formatAmount = (amount) => formatNumber(BigInt(amount));
const note = (text) => html("p", { class: "note" }, text);
const accountLabel = (account) => html("span", { title: account }, code(account.slice(0, 10)));

export async function refreshStaking() {
  const { epoch, total_staked: total, slashing_count: count, stakes } = await call("seq_getStakes");
  const slashings = count ? await call("seq_getSlashings", { from: Math.max(0, count - MAX_SLASHINGS) }) : [];
  const omitted = stakes.length > MAX_STAKES ? ` ${stakes.length - MAX_STAKES} smaller stakes are not shown.` : "";
  render("stakes", listStakes(stakes.slice(0, MAX_STAKES)), note(`Epoch ${epoch}. ${formatAmount(total)} fee units are staked.${omitted}`));
  render("slashings", count ? listSlashings(slashings.reverse(), stakes) : note("No validator has been slashed."));
}

function describeStatus({ is_slashed: isSlashed, is_jailed: isJailed, is_offline: isOffline, power, next_power: nextPower }) {
  if (isSlashed) return statusLabel("aborted", "slashed");
  if (isJailed) return statusLabel("aborted", "jailed");
  if (isOffline) return statusLabel("pending", "offline");
  if (power) return nextPower ? statusLabel("committed", "serving") : statusLabel("pending", "leaving");
  return nextPower ? statusLabel("pending", "joining") : statusLabel("inadmissible", "candidate");
}

function listStakes(stakes) {
  return table(
    ["Validator", "Bonded", "Unbonding", "Power", "Status"],
    stakes.map((stake) => [
      html("span", { title: stake.account }, stake.name),
      formatAmount(stake.bonded),
      formatAmount(stake.unbonding),
      stake.power === stake.next_power ? stake.power : `${stake.power} → ${stake.next_power}`,
      describeStatus(stake),
    ]),
  );
}

function listSlashings(slashings, stakes) {
  const names = new Map(stakes.map(({ account, name }) => [account, name]));
  return table(
    ["Offender", "Offence", "Height", "Amount", "Accuser"],
    slashings.map(({ account, name, rule, epoch, height, amount, accuser }) => [
      name ?? accountLabel(account),
      `${rule} in epoch ${epoch}`,
      heightLink(height),
      formatAmount(amount),
      accuser ? (names.get(accuser) ?? accountLabel(accuser)) : "-",
    ]),
  );
}
