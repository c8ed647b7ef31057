/** Checks typed addresses and times. The Python tests write a genesis and the addresses that they print to typed_values.json. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { hexToBytes, type Hex } from "viem";
import { privateKeyToAccount } from "viem/accounts";
import { balanceKey, buildBundle, buildWrapper, decodeGenesis, formatAddress, operation, parseAddress } from "sequencer-client";
import { seedToAccount, signBundle, signEvmBundle, type BundleRequest, type EvmBundle, type LegRequest } from "sequencer-client";

const file = JSON.parse(readFileSync("typed_values.json", "utf8")) as { genesis: string; printed: Hex[] };
const genesis = decodeGenesis(hexToBytes(`0x${file.genesis}`));
const payer = seedToAccount(`0x${"11".repeat(32)}`);
const printed = file.printed[0]!;
const keyless: Hex = `0x${"00".repeat(32)}`;
const SECONDS = 1_800_000_000n;

const changeDigit = (address: Hex, i: number) =>
  `${address.slice(0, 2 + i)}${address[2 + i] === "0" ? "1" : "0"}${address.slice(3 + i)}` as Hex;
const build = (leg: LegRequest, fields: Partial<BundleRequest> = {}) =>
  buildBundle(genesis, { payer: payer.address, sequence: 0n, validFrom: 0n, legs: [leg], ...fields });

test("an address that Python prints is accepted, and refused with any one digit changed", () => {
  for (const address of file.printed) {
    const lower = address.toLowerCase() as Hex;
    assert.deepEqual([parseAddress(address), parseAddress(lower), formatAddress(lower)], [lower, lower, address]);
    for (let i = 0; i < 64; i++) assert.throws(() => parseAddress(changeDigit(address, i)), /checksum/);
  }
});

test("every operation that pays refuses a mistyped recipient and one that nobody can own", () => {
  const payments: [string, (to: Hex) => ReturnType<typeof operation>][] = [
    ["ledger", (to) => operation("transfer", "gold", to, 1n)],
    ["ledger", (to) => operation("mint", "gold", to, 1n)],
    ["ledger", (to) => operation("send", 1n, "gold", to, 1n)],
    ["system", (to) => operation("pay", to, 1n)],
    ["system", (to) => operation("transfer_seat", 1n, 0n, to)],
  ];
  for (const [rollup, pay] of payments) {
    const send = (to: Hex) => build({ rollup, operations: [pay(to)] }).legs;
    assert.deepEqual(send(printed), send(printed.toLowerCase() as Hex));
    assert.throws(() => send(changeDigit(printed, 5)), /operations\[0\]\.arguments\[\d\]: .*checksum/);
    assert.throws(() => send(keyless), /operations\[0\]\.arguments\[\d\]: nobody can own/);
  }
});

test("a checksum is verified wherever an address stands", () => {
  const account = changeDigit(printed, 5);
  assert.throws(() => build({ rollup: "ledger" }, { payer: account }), /payer: .*checksum/);
  assert.throws(() => build({ rollup: "ledger", signer: account }), /signer: .*checksum/);
  assert.throws(() => build({ rollup: "ledger", conditions: [{ kind: "nonceIs", account, nonce: 0n }] }), /account: .*checksum/);
  assert.throws(() => balanceKey("gold", account), /checksum/);
  const exit = operation("set_exit", "0x70997970C51812dc3A010C7d01b50e0d17dc79C9");
  assert.throws(() => build({ rollup: "system", operations: [exit] }), /checksum/);
});

test("a time in another unit is refused with the right value", async () => {
  const window = (lowMs: bigint, highMs: bigint) => build({ rollup: "ledger", conditions: [{ kind: "timeWindow", lowMs, highMs }] });
  assert.throws(() => window(SECONDS, 2n ** 53n - 1n), /lowMs: .*write 1800000000000$/);
  assert.throws(() => window(0n, SECONDS), /highMs: .*write 1800000000000$/);
  assert.throws(() => build({ rollup: "ledger" }, { validUntil: 1000n * SECONDS }), /validUntil: .*write 1800000000$/);
  for (const time of [10n ** 6n * SECONDS, 10n ** 9n * SECONDS]) {
    assert.throws(() => window(0n, time), /highMs: .*write 1800000000000$/);
    assert.throws(() => build({ rollup: "ledger" }, { validUntil: time }), /validUntil: .*write 1800000000$/);
  }
  for (const open of [2n ** 63n - 1n, 2n ** 64n - 1n]) window(0n, open);
  const bundle = window(1000n * SECONDS, 2n ** 53n - 1n);
  await assert.rejects(signBundle({ ...bundle, validUntil: 1000n * SECONDS }, [payer]), /validUntil: /);
  for (const validUntil of [SECONDS, 2n ** 40n, 2n ** 53n - 1n]) await signBundle({ ...bundle, validUntil }, [payer]);
});

test("an Ethereum bundle with a mistyped address or time is not signed", async () => {
  const chains = { ...genesis, rollups: [{ ...genesis.rollups[0]!, name: "evm", evmChainId: 901n }] };
  const to = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8";
  const leg = { rollup: "evm", account: privateKeyToAccount(`0x${"11".repeat(32)}`), nonce: 0, gas: 50_000n, to } as const;
  const sign = (fields: Partial<EvmBundle>) => signEvmBundle(chains, { legs: [leg], validUntil: SECONDS, ...fields });
  await sign({});
  await assert.rejects(sign({ legs: [{ ...leg, to: changeDigit(to, 39) }] }), /legs\[0\]\.to: .*checksum/);
  await assert.rejects(sign({ validUntil: 1000n * SECONDS }), /validUntil: .*seconds/);
  await assert.rejects(sign({ conditions: [{ rollup: "evm", kind: "timestampMax", value: 1000n * SECONDS }] }), /value: .*seconds/);
  const balance = { rollup: "evm", kind: "balance", address: changeDigit(to, 39), value: 0n } as const;
  await assert.rejects(sign({ conditions: [balance] }), /address: .*checksum/);
  const wrapper = { payer: payer.address, sequence: 0n, validFrom: 0n, legs: [leg], deadline: 1000n * SECONDS };
  await assert.rejects(buildWrapper(chains, wrapper), /deadline: .*seconds/);
});

test("an array of bytes as an argument is refused with the way to write bytes", () => {
  const operations = [operation("set", "kv/color", new Uint8Array([1]) as never)];
  assert.throws(() => build({ rollup: "ledger", operations }), /arguments\[1\]: .*write bytes as "0x"/);
});
