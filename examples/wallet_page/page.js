// Swaps GOLD on one external rollup for SILVER on another, with one signature from a browser wallet.
import { Client, WalletBundles } from "sequencer-client";
import { createPublicClient, createWalletClient, custom, formatEther, maxUint256, parseAbi, parseEther } from "viem";
import { generatePrivateKey, privateKeyToAccount } from "viem/accounts";

const THROWAWAY_KEY_ITEM = "throwaway-key";

const abi = parseAbi([
  "function balanceOf(address owner) view returns (uint256)",
  "function allowance(address owner, address spender) view returns (uint256)",
  "function approve(address spender, uint256 value) returns (bool)",
  "function transferFrom(address from, address to, uint256 value) returns (bool)",
  "function bridge(uint256 chainId, address to, uint256 value)",
  "function claim(uint256 chainId, address to) returns (uint256)",
  "function swap(address tokenIn, uint256 amountIn, uint256 minAmountOut, address to) returns (uint256)",
]);

const { node, sender: relayer, contract, gold, silver, pool } = await askRelayer("describe", {});
const client = await Client.connect(node);
const bundles = new WalletBundles(client, contract);
const east = connectChain("east");
const west = connectChain("west");
const shownBalances = new Map();
let wallet;

async function swap(amount, minimum) {
  // An attempt can run after the page has reported its failure. The user must learn that before she swaps again.
  const earlier = JSON.parse(localStorage.getItem(getAttemptKey()));
  if (earlier && (await showFinalStatus(earlier, "Your earlier swap"))) return;

  const owner = wallet.account.address;
  const account = await bundles.getAccount("east", owner);
  await approve(account, amount);

  show("Sign the swap in your wallet.");
  const calls = [
    { rollup: "east", to: gold, abi, functionName: "transferFrom", args: [owner, account, amount] },
    { rollup: "east", to: gold, abi, functionName: "bridge", args: [west.chain.id, account, amount] },
    { rollup: "west", to: gold, abi, functionName: "claim", args: [east.chain.id, account] },
    { rollup: "west", to: gold, abi, functionName: "approve", args: [pool, amount] },
    { rollup: "west", to: pool, abi, functionName: "swap", args: [gold, amount, minimum, owner] },
  ];
  // With the same nonce, at most one of the attempts runs.
  const signed = await bundles.sign(wallet, calls, { relayer, nonce: earlier?.nonce });
  localStorage.setItem(getAttemptKey(), JSON.stringify(signed.bundle));

  show("The relayer is sending the swap.");
  const answer = await send("relay", signed).catch((error) => error);
  try {
    await showOutcome(signed.bundle, answer);
  } catch (error) {
    throw new Error(`The outcome is unknown. You can try again, because at most one attempt runs.\n${error.message}`);
  }
}

/** Asks the chains for the outcome, because the relayer's answer can be lost or false. */
async function showOutcome(bundle, answer) {
  if (await showFinalStatus(bundle, "The swap")) return;
  const deadline = new Date(1000 * Number(bundle.deadline)).toLocaleTimeString();
  const lines = [
    "The swap has not run, and nothing has moved.",
    `Reason: ${answer.message ?? "the relayer gave none"}`,
    `Until ${deadline}, this site's relayer can still send it on the terms that you signed.`,
    "If you try again, at most one of the attempts runs.",
  ];
  show(lines.join("\n"), "failure");
}

/** Updates the balances. If the attempt's nonce is used, this also reports and forgets the attempt, and returns true. */
async function showFinalStatus(bundle, subject) {
  const status = await bundles.getStatus(bundle);
  await showBalances();
  if (status === "unused") return false;
  const endings = {
    executed: "has committed on both chains.",
    replaced: "was replaced by another bundle of yours, such as an earlier attempt. Check your balances.",
    cancelled: "was cancelled.",
  };
  show(`${subject} ${endings[status]}`, status === "executed" ? "success" : "");
  localStorage.removeItem(getAttemptKey());
  return true;
}

/** Returns the key under which the browser keeps the user's open attempt, so that it survives a reload. */
function getAttemptKey() {
  return `attempt/${east.chain.id}/${contract}/${wallet.account.address.toLowerCase()}`;
}

/** Lets the user's bundle account move her GOLD, unless she has done so before. Only she controls that account. */
async function approve(account, amount) {
  const owner = wallet.account.address;
  const allowance = await east.readContract({ address: gold, abi, functionName: "allowance", args: [owner, account] });
  if (allowance >= amount) return;
  const { chain } = east;
  if (wallet.account.type === "local") {
    show("Before your first swap, the page approves GOLD.");
  } else {
    show("Before your first swap, add the chain east and approve GOLD in your wallet.");
    await wallet.addChain({ chain });
    await wallet.switchChain(chain);
  }
  const hash = await wallet.writeContract({ chain, address: gold, abi, functionName: "approve", args: [account, maxUint256] });
  await east.waitForTransactionReceipt({ hash });
}

async function connect() {
  const [account] = await window.ethereum.request({ method: "eth_requestAccounts" });
  window.ethereum.on("accountsChanged", () => location.reload());
  wallet = createWalletClient({ account, transport: custom(window.ethereum) });
  await showAccount(`You are connected as ${account}.`);
}

/** Signs with a key in the browser's storage, which is safe enough only for test tokens. */
async function useThrowawayKey() {
  const key = localStorage.getItem(THROWAWAY_KEY_ITEM) ?? generatePrivateKey();
  localStorage.setItem(THROWAWAY_KEY_ITEM, key);
  wallet = createWalletClient({ account: privateKeyToAccount(key), transport: custom(east) });
  await showAccount(`You are using a throwaway key for ${wallet.account.address}. Keep only test tokens there.`);
}

async function showAccount(greeting) {
  await showBalances();
  document.querySelector("#wallets").hidden = true;
  document.querySelector("#connected").hidden = false;
  show(greeting);
}

async function fund() {
  show("The faucet is sending GOLD and a little ether.");
  await send("fund", { address: wallet.account.address });
  await showBalances();
  show("The test tokens have arrived. One GOLD buys about two SILVER.", "success");
}

/** Returns a viem client of a rollup, whose reads include every outcome that this page knows. */
function connectChain(name) {
  const chain = {
    id: Number(client.genesis.rollups.find((rollup) => rollup.name === name).evmChainId),
    name,
    nativeCurrency: { name: "Ether", symbol: "ETH", decimals: 18 },
    rpcUrls: { default: { http: [`${node}/evm/${name}`] } },
  };
  const request = ({ method, params = [] }) => client.requestChain(name, method, ...params);
  return createPublicClient({ chain, transport: custom({ request }), pollingInterval: 500 });
}

async function askRelayer(method, params) {
  const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method, params });
  const response = await fetch("/relayer", { method: "POST", headers: { "content-type": "application/json" }, body });
  const { result, error } = await response.json();
  if (error) throw new Error(error.message);
  return result;
}

/** Has the relayer send a bundle, and makes later reads include it. */
async function send(method, params) {
  const commit = await askRelayer(method, params);
  client.minHeights.include(BigInt(commit.height));
  return commit;
}

async function showBalances() {
  await Promise.all([showBalance("#gold", east, gold), showBalance("#silver", west, silver)]);
}

async function showBalance(row, chain, token) {
  const balance = await chain.readContract({ address: token, abi, functionName: "balanceOf", args: [wallet.account.address] });
  const change = balance - (shownBalances.get(row) ?? balance);
  shownBalances.set(row, balance);
  const [balanceCell, changeCell] = document.querySelectorAll(`${row} td`);
  balanceCell.textContent = formatAmount(balance, "auto");
  changeCell.textContent = formatAmount(change, "exceptZero");
}

function formatAmount(amount, signDisplay) {
  return Number(formatEther(amount)).toLocaleString("en", { maximumFractionDigits: 4, signDisplay });
}

function show(text, className = "") {
  Object.assign(document.querySelector("output"), { textContent: text, className });
}

/** Runs one action at a time, and shows its error. */
async function run(action) {
  const controls = document.querySelector("#controls");
  controls.disabled = true;
  await action().catch((error) => show(error.shortMessage ?? error.message, "failure"));
  controls.disabled = false;
}

document.querySelector("#connect").addEventListener("click", () => run(connect));
document.querySelector("#connect").hidden = !window.ethereum;
document.querySelector("#throwaway").addEventListener("click", () => run(useThrowawayKey));
document.querySelector("#fund").addEventListener("click", () => run(fund));
document.querySelector("form").addEventListener("submit", (event) => {
  event.preventDefault();
  const { amount, minimum } = event.target.elements;
  run(() => swap(parseEther(amount.value), parseEther(minimum.value)));
});
document.querySelector("#controls").disabled = false;
