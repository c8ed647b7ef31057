// Shows the stakes of the validators and candidates, and the latest slashings.

import { addChecksums } from "./addresses.js";
import { addressLink, formatNumber, heightLink, html, noteOmitted, renderCard, statusLabel, table } from "./dom.js";
import { call } from "./rpc.js";

const MAX_SLASHINGS = 5;

const formatAmount = (amount) => formatNumber(BigInt(amount));

export async function refreshStaking(chain) {
  const { slashing_count: count, stakes } = await call("seq_getStakes");
  const slashings = count ? await call("seq_getSlashings", { from: Math.max(0, count - MAX_SLASHINGS) }) : [];
  chain.stakes = stakes;
  renderCard("slashings", count, await addChecksums(listSlashings(slashings.reverse(), stakes)), noteOmitted(slashings.length, count, "slashings", "latest"));
}

function describeStatus({ is_slashed: isSlashed, is_jailed: isJailed, is_offline: isOffline, power, next_power: nextPower }) {
  if (isSlashed) return statusLabel("aborted", "slashed");
  if (isJailed) return statusLabel("aborted", "jailed");
  if (isOffline) return statusLabel("pending", "offline");
  if (power) return nextPower ? "serving" : statusLabel("pending", "leaving");
  return nextPower ? statusLabel("pending", "joining") : statusLabel("inadmissible", "candidate");
}

export function describeStake(stake) {
  const title = `${stake.account} has ${formatAmount(stake.bonded)} bonded and ${formatAmount(stake.unbonding)} unbonding.`;
  const power = stake.power === stake.next_power ? stake.power : `${stake.power} → ${stake.next_power}`;
  const status = describeStatus(stake);
  return html("span", { class: "muted", title }, status !== "serving" && [status, ", "], `power ${power}`);
}

function listSlashings(slashings, stakes) {
  const names = new Map(stakes.map(({ account, name }) => [account, name]));
  return table(
    ["Offender", "Offence", "Height", "Amount", "Accuser"],
    slashings.map(({ account, name, rule, epoch, height, amount, accuser }) => [
      name ?? addressLink(account, true),
      `${rule} in epoch ${epoch}`,
      heightLink(height),
      formatAmount(amount),
      accuser ? (names.get(accuser) ?? addressLink(accuser, true)) : "-",
    ]),
  );
}
