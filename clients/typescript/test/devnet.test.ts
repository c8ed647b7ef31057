/** Needs RPC and GAMMA_RPC, a validator and an executor of the devnet in tests/integration/applications/test_typescript_client.py. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createPublicClient, encodeFunctionData, http, parseAbi, parseEther, toHex, zeroHash, type Hex } from "viem";
import { mnemonicToAccount, privateKeyToAccount } from "viem/accounts";
import {
  balanceKey,
  Client,
  clientLeg,
  makeBinding,
  MalformedError,
  operation,
  seedToAccount,
  signBundle,
} from "sequencer-client";
import { BlockVerifier, buildWrapper, encryptBundle, VerificationError, verifyReceipt, verifyState } from "sequencer-client";
import type { Account, EvmCondition, FinalBlock, LegRequest, Receipt } from "sequencer-client";

const url = process.env.RPC!;
const client = await Client.connect(url);
const { genesis } = client;
const seeds = await client.request<{ seed: Hex }[]>("dev_accounts");
const [alice, bob] = seeds.map(({ seed }) => seedToAccount(seed)) as [Account, Account];
const account = privateKeyToAccount("0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"); // anvil's first

const randomHex = (size: number) => toHex(crypto.getRandomValues(new Uint8Array(size)));
const newAddress = (size = 32) => (size === 32 ? seedToAccount(randomHex(32)).address : randomHex(size));
const sign = async (...legs: LegRequest[]) =>
  signBundle(await client.prepareBundle({ payer: alice.address, legs }), [bob, alice]);
const send = async (...legs: LegRequest[]) => client.sendAndWait(await sign(...legs));
const pay = (rollup: string, to: Hex, amount: bigint) => ({
  rollup,
  operations: [operation("transfer", "gold", to, amount)],
});
const goldAfter = async ({ decidedHeight: height }: Receipt, rollup: string, owner: Hex) =>
  (await client.getState({ rollup, key: balanceKey("gold", owner), height })).value;
const ether = (rollup: string, address: Hex) =>
  createPublicClient({ transport: http(`${url}/evm/${rollup}`) }).getBalance({ address });
const nonceOf = (rollup: string, { address }: { address: Hex }) =>
  createPublicClient({ transport: http(`${url}/evm/${rollup}`) }).getTransactionCount({ address });
const isRefusal = (error: unknown) => error instanceof VerificationError || error instanceof MalformedError;

function* withOneBitFlipped(data: Uint8Array) {
  for (let i = 0; i < data.length; i++) yield data.map((byte, j) => (i === j ? byte ^ (1 << (i % 8)) : byte));
}

test("a bundle with two signers, conditions and a reference commits on both rollups", async () => {
  const carol = newAddress();
  const receipt = await send(
    {
      ...pay("alpha", carol, 7n),
      conditions: [
        { kind: "equals", key: balanceKey("gold", carol), value: null },
        { kind: "inRange", key: balanceKey("gold", alice.address), low: 7n, high: 2n ** 64n - 1n },
        { kind: "heightWindow", low: 0n, high: 2n ** 32n },
        { kind: "timeWindow", lowMs: genesis.timeMs, highMs: 2n ** 63n },
      ],
    },
    {
      rollup: "beta",
      signer: bob.address,
      operations: [operation("transfer", "gold", carol, { leg: 0, output: "amount" })],
    },
  );
  assert.equal(receipt.status, "committed");
  assert.deepEqual([await goldAfter(receipt, "alpha", carol), await goldAfter(receipt, "beta", carol)], [7n, 7n]);
});

test("a proof from an external rollup includes the last commit, and at a receipt's height that bundle", async () => {
  const executor = new Client(process.env.GAMMA_RPC!, genesis);
  const carol = newAddress();
  const query = { rollup: "gamma", key: balanceKey("gold", carol) };
  const heights = [];
  for (const count of [1n, 2n, 3n]) {
    heights.push((await executor.sendAndWait(await sign(pay("gamma", carol, 1n)))).decidedHeight);
    assert.equal((await executor.getState(query)).value, count);
    client.minHeights.include(executor.minHeights.get());
  }
  for (const [index, height] of heights.entries()) {
    assert.equal((await executor.getState({ ...query, height })).value, BigInt(index + 1));
  }
});

test("a valid proof from before the last commit is refused", async (t) => {
  const query = { rollup: "alpha", key: balanceKey("gold", bob.address) };
  const result = await client.request("seq_getProof", { kind: "state", ...query });
  await send(pay("alpha", bob.address, 1n));
  t.mock.method(globalThis, "fetch", async () => Response.json({ result }));
  await assert.rejects(client.getState(query), /lacks a known outcome/);
});

test("a false condition aborts every leg", async () => {
  const carol = newAddress();
  const conditions = [{ kind: "atLeast", key: balanceKey("gold", carol), low: 1n } as const];
  const receipt = await send(pay("alpha", carol, 7n), { rollup: "beta", conditions });
  assert.deepEqual([receipt.status, receipt.reason], ["aborted", "NO:beta:TOO_LOW@legs[1].conditions[0]"]);
  assert.equal(await goldAfter(receipt, "alpha", carol), null);
});

test("derived access sets suffice for every built-in operation in a bundle with an external rollup", async () => {
  const gamma = BigInt(genesis.rollups.find(({ name }) => name === "gamma")!.id);
  const operations = [
    operation("set", "kv/a", "0x01"),
    operation("delete", "kv/b"),
    operation("add", "kv/c", 1n),
    operation("read", { text: "kv/d" }),
    operation("transfer", "gold", newAddress(), 1n),
    operation("read_balance", "gold", newAddress()),
    operation("burn", "gold", 2n),
    operation("mint", "gold", newAddress(), 2n),
    operation("send", gamma, "gold", newAddress(), 1n),
    operation("swap", "silver", "gold", 100n, 1n),
    operation("add_liquidity", "gold", "silver", 5n, 5n),
  ];
  // One leg per operation keeps the keys of one from hiding a key that another lacks.
  const receipt = await send(
    ...operations.map((entry) => ({ rollup: "beta", operations: [entry] })),
    { rollup: "alpha", conditions: [{ kind: "nonceIs", account: alice.address, nonce: 0n }] },
    { rollup: "alpha", conditions: [{ kind: "equals", key: "kv/e", value: null }] },
    pay("gamma", newAddress(), 1n),
  );
  assert.deepEqual([receipt.status, receipt.reason], ["committed", ""]);
  assert.ok(receipt.decidedHeight > receipt.height);
});

test("a data leg and a system item commit", async () => {
  assert.equal((await send({ rollup: "blobs", entries: ["0xc0ffee"] })).status, "committed");
  const receipt = await send({ rollup: "system", operations: [operation("pay", bob.address, 1n)] });
  assert.deepEqual([receipt.status, receipt.legs], ["committed", []]);
});

test("sending a bundle again returns its outcome, and a rival with its sequence number is rejected", async () => {
  const [bundle, rival] = [await sign(pay("alpha", bob.address, 1n)), await sign(pay("alpha", bob.address, 2n))];
  const { height } = await client.sendAndWait(bundle);
  assert.equal((await client.sendAndWait(bundle)).height, height);
  await assert.rejects(client.sendAndWait(rival), { name: "RpcError", code: -32003, message: /SEQUENCE_USED/ });
});

test("a bundle behind a gap in the sequence numbers times out", async () => {
  const bundle = await client.prepareBundle({
    payer: alice.address,
    nonceKey: 3,
    sequence: 1n,
    legs: [{ rollup: "alpha" }],
  });
  await assert.rejects(client.sendAndWait(await signBundle(bundle, [alice]), { timeoutMs: 300 }), {
    name: "NotFinalError",
  });
});

test("a proof is refused for another request or network, and after a change to any byte", async () => {
  const bundle = await sign(pay("alpha", bob.address, 1n), pay("beta", bob.address, 1n));
  const { proof } = await client.sendAndWait(bundle);
  assert.throws(() => verifyReceipt(genesis, proof, { ...bundle, id: zeroHash }), /another item/);
  assert.throws(() => verifyReceipt(genesis, proof, { ...bundle, legs: bundle.legs.slice(1) }), /other legs/);
  const moved = bundle.legs.map((leg) => ({ ...leg, rollup: leg.rollup + 1 }));
  assert.throws(() => verifyReceipt(genesis, proof, { ...bundle, legs: moved }), /other legs/);
  assert.throws(() => verifyReceipt({ ...genesis, genesisHash: zeroHash }, proof, bundle), /another network/);
  for (const changed of withOneBitFlipped(proof))
    assert.throws(() => verifyReceipt(genesis, changed, bundle), isRefusal);

  const query = { rollup: "alpha", key: balanceKey("gold", bob.address) };
  const state = await client.getState(query);
  assert.throws(() => verifyState(genesis, state.proof, { ...query, rollup: "beta" }), /another key/);
  assert.throws(() => verifyState(genesis, state.proof, { ...query, key: "kv/a" }), /another key/);
  assert.throws(() => verifyState(genesis, state.proof, { ...query, height: state.height + 1n }), /another height/);
  await assert.rejects(Client.connect(url, { genesisHash: zeroHash }), VerificationError);
});

test("an EVM bundle with true conditions commits on both chains", async () => {
  const to = newAddress(20);
  const conditions: EvmCondition[] = [
    { rollup: "evm-b", kind: "balance", address: to, value: 0n },
    { rollup: "evm-a", kind: "storage", address: to, slot: 1n, value: zeroHash },
    { rollup: "evm-a", kind: "timestampMin", value: 1n },
  ];
  const legs = ["evm-a", "evm-b", "evm-a"].map((rollup) => ({ rollup, account, to, value: 5n }));
  const { status } = await client.sendBundle([...legs, { rollup: "evm-b", account }], { conditions });
  assert.equal(status, "committed");
  assert.deepEqual([await ether("evm-a", to), await ether("evm-b", to)], [10n, 5n]);
});

test("an EVM bundle that would abort is sent only with explicit gas limits, and then aborts on both chains", async () => {
  const to = newAddress(20);
  const legs = [
    { rollup: "evm-a", account, to, value: parseEther("1") },
    { rollup: "evm-b", account, data: "0x5f5ffd" as const }, // The constructor reverts.
  ];
  await assert.rejects(client.sendBundle(legs), { name: "SimulationError", message: /NO:evm-b:REVERT@legs\[1\]/ });
  const receipt = await client.sendBundle(legs.map((leg) => ({ ...leg, gas: 100_000n })));
  assert.deepEqual([receipt.status, receipt.reason], ["aborted", "NO:evm-b:REVERT@legs[1]"]);
  assert.equal(await ether("evm-a", to), 0n);
});

test("a false EVM condition aborts the bundle", async () => {
  const conditions = [{ rollup: "evm-b", kind: "blockNumberMax", value: 0n } as const];
  const receipt = await client.sendBundle([{ rollup: "evm-a", account, to: account.address }], { conditions });
  assert.deepEqual([receipt.status, receipt.reason], ["aborted", "NO:evm-b:CONDITION@conditions[0]"]);
});

test("sendBundle refuses unknown fields and the options that the rollups cannot honour", async () => {
  const [inner, outer] = ["evm-a", "outer"].map((rollup) => ({ rollup, account, to: account.address }));
  const conditions = [{ rollup: "evm-a", kind: "blockNumberMax", value: 0n }];
  const cases: [string, unknown[], object][] = [
    ["options.conditions", [inner, outer], { conditions }],
    ["options.conditions", [inner, outer], { conditions, payer: alice }],
    ["options.encrypt", [inner], { encrypt: true }],
    ["options.payer", [inner], { payer: alice }],
    ["options.payer", [outer], { payer: alice.address }],
    ["options.payer", [inner, pay("alpha", bob.address, 1n)], {}],
    ["options.signers", [outer], { signers: [bob] }],
    ["bundle.legs[0].conditions", [{ ...outer, conditions }], {}],
    ["bundle.legs[0].account", [{ ...outer, account: account.address }], {}],
    ["bundle.legs[0].gas", [{ ...inner, gas: 50_000 }], {}],
    ["bundle.legs[0].gas", [{ ...outer, gas: 50_000 }], {}],
    ["bundle.legs[1].condition", [outer, { rollup: "alpha", condition: [] }], { payer: alice }],
    ["bundle.conditions[0].address", [inner], { conditions: [{ rollup: "evm-a", kind: "balance", value: 0n }] }],
  ];
  for (const [path, legs, options] of cases) {
    await assert.rejects(client.sendBundle(legs as LegRequest[], options), { name: "MalformedError", path });
  }
});

test("a failing bundle on an external rollup has its revert data, in its simulation and in its outcome", async () => {
  const legs = [{ rollup: "outer", account, data: "0x60045ffd" as const }];
  await assert.rejects(client.sendBundle(legs), { name: "SimulationError", revertData: "0x00000000" });
  const outcome = await client.sendBundle([{ ...legs[0]!, gas: 100_000n }]);
  assert.deepEqual([outcome.status, outcome.legs[0]!.revertData], ["aborted", "0x00000000"]);
});

test("a bundle without an outcome does not delay its sender or payer on other rollups", { timeout: 60_000 }, async (t) => {
  const realFetch = globalThis.fetch;
  let [onHeld, release] = [() => {}, () => {}];
  const held = new Promise<void>((resolve) => (onHeld = resolve));
  const released = new Promise<void>((resolve) => (release = resolve));
  const interception = t.mock.method(globalThis, "fetch", async (target: string, request: RequestInit) => {
    if (String(request.body).includes("seq_getTransactionReceipt")) {
      interception.mock.restore();
      onHeld();
      await released;
    }
    return realFetch(target, request);
  });
  const first = client.sendBundle([{ rollup: "outer", account, to: account.address }], { payer: alice });
  await held;
  const legs = [{ rollup: "evm-a", account, to: account.address }, pay("alpha", bob.address, 1n)];
  assert.equal((await client.sendBundle(legs, { payer: alice })).status, "committed");
  release();
  assert.equal((await first).status, "committed");
});

test("the hash of a wrapped bundle gives its proof, and a node cannot pass off the wrapper of another", async (t) => {
  const { id } = await client.sendBundle([{ rollup: "outer", account, to: account.address }]);
  const result = await client.request<{ bundleHash: Hex }>("seq_getRawBundle", [id]);
  assert.ok(await client.getProof({ kind: "inclusion", id: result.bundleHash }));
  const { fetch } = globalThis;
  t.mock.method(globalThis, "fetch", (target: string, request: { body: string }) =>
    request.body.includes("seq_getRawBundle") ? Response.json({ result }) : fetch(target, request),
  );
  await assert.rejects(client.getProof({ kind: "inclusion", id: zeroHash }), VerificationError);
});

for (const rollup of ["evm-b", "outer"]) {
  test(`concurrent bundles of one sender commit on ${rollup}`, async () => {
    const to = newAddress(20);
    await Promise.all([1n, 2n].map((value) => client.sendBundle([{ rollup, account, to, value }])));
    assert.equal(await ether(rollup, to), 3n);
  });
}

test("the outcome is found after another signer has changed the bundle's hash", async () => {
  const other = mnemonicToAccount(`${"test ".repeat(11)}junk`, { addressIndex: 1 });
  const to = newAddress(20);
  const fields = { to, value: 1n, gas: 50_000n, maxFeePerGas: 10n ** 10n };
  const own = { ...fields, rollup: "evm-a", account, nonce: await nonceOf("evm-a", account) };
  const theirs = { ...fields, rollup: "evm-b", account: other, nonce: await nonceOf("evm-b", other) };
  const options = { validUntil: 2n ** 32n };
  const changed = await client.sendBundle([{ ...theirs, maxPriorityFeePerGas: 1n }, own], options);
  const outcome = await client.sendBundle([theirs, own], options);
  assert.deepEqual([outcome.status, outcome.id, await ether("evm-a", to)], ["committed", changed.id, 1n]);
});

test("a mixed bundle carries a message from an embedded to an external EVM rollup beside a payment", async () => {
  const abi = parseAbi(["function send(uint256, address, bytes32, bytes)", "function take(uint256, address, bytes32)"]);
  const chainId = (name: string) => genesis.rollups.find((rollup) => rollup.name === name)!.evmChainId;
  const call = { account, to: "0x000000000000000000000000000000000000b0d2" } as const;
  const [owner, payee] = [account.address, newAddress()];
  const send = encodeFunctionData({ abi, functionName: "send", args: [chainId("outer"), owner, zeroHash, "0x07"] });
  const take = encodeFunctionData({ abi, functionName: "take", args: [chainId("evm-a"), owner, zeroHash] });
  const legs = [
    { ...call, rollup: "evm-a", data: send },
    pay("alpha", payee, 3n),
    { ...call, rollup: "outer", data: take },
  ];
  const { receipt } = await client.sendBundle(legs, { payer: alice });
  assert.equal(receipt.status, "committed");
  assert.equal(await goldAfter(receipt, "alpha", payee), 3n);
});

test("an encrypted bundle commits, and no request has its content or its id before it is final", async (t) => {
  const carol = newAddress();
  const { mock } = t.mock.method(globalThis, "fetch");
  const legs = [pay("alpha", carol, 7n), { ...pay("beta", carol, 8n), signer: bob.address }];
  const encrypted = await client.encryptBundle({ payer: alice.address, legs }, [alice, bob]);
  await client.sendAndWait(encrypted.signed);
  const sent = mock.calls.map(({ arguments: [, options] }) => options!.body).join();
  assert.ok(sent.includes(encrypted.signed.item));
  for (const secret of [carol, encrypted.plaintext.id]) assert.ok(!sent.includes(secret.slice(2)));
  const receipt = await client.sendEncrypted(encrypted);
  assert.deepEqual([receipt.status, receipt.id, receipt.index], ["committed", encrypted.plaintext.id, 0]);
  assert.deepEqual([await goldAfter(receipt, "alpha", carol), await goldAfter(receipt, "beta", carol)], [7n, 8n]);
});

test("a plaintext has noWait only on request", async () => {
  const legs = [pay("alpha", bob.address, 1n)];
  const request = { payer: alice.address, legs, sequence: 0n, validFrom: 0n, validUntil: 2n ** 40n, maxPrice: 100 };
  for (const noWait of [undefined, true]) {
    const { plaintext } = await client.encryptBundle({ ...request, noWait }, [alice]);
    const expected = await signBundle(await client.prepareBundle({ ...request, noWait: noWait ?? false }), [alice]);
    assert.equal(plaintext.id, expected.id);
  }
});

test("a payer's wrapper has noWait only on request", async (t) => {
  const { mock } = t.mock.method(client, "prepareBundle");
  for (const noWait of [undefined, true]) {
    const { status } = await client.sendBundle([{ rollup: "outer", account, to: newAddress(20) }], { payer: alice, noWait });
    const header = await mock.calls.at(-1)!.result!;
    assert.deepEqual([status, header.noWait], ["committed", noWait ?? false]);
  }
});

test("an encrypted bundle expires no later than its plaintext", async () => {
  const validUntil = BigInt(Math.floor(Date.now() / 1000)) + 60n;
  const conditions = [{ kind: "timeWindow" as const, lowMs: 0n, highMs: 1000n * validUntil + 999n }];
  const native = await client.encryptBundle({ payer: alice.address, legs: [{ rollup: "alpha", conditions }] }, [alice]);
  const legs = [{ rollup: "evm-a", account, to: newAddress(20), gas: 100_000n, nonce: 0 }];
  for (const { signed } of [native, await client.encryptEvmBundle({ legs, validUntil }, alice)]) {
    // MessagePack writes such a timestamp as 0xce and four bytes.
    assert.ok(signed.item.slice(0, 250).includes(`ce${validUntil.toString(16)}`));
  }
});

for (const [state, status] of Object.entries({
  suspended: { rollups: [{ name: "gamma", is_suspended: true }] },
  silent: { rollups: [], warnings: { "roots_overdue:gamma": "" } },
})) {
  test(`a bundle for a ${state} rollup is not encrypted`, async (t) => {
    const request = client.request.bind(client);
    t.mock.method(client, "request", (method: string, params?: object) =>
      method === "seq_status" ? Promise.resolve(status) : request(method, params),
    );
    await assert.rejects(client.encryptBundle({ payer: alice.address, legs: [{ rollup: "gamma" }] }, [alice]), /legs\[0\]: .*gamma/);
    await client.encryptBundle({ payer: alice.address, legs: [{ rollup: "alpha" }] }, [alice]);
  });
}

test("a bundle is not encrypted if its payer lacks the deposit, or before its window", async (t) => {
  const conditions = [{ kind: "timeWindow" as const, lowMs: BigInt(Date.now() + 60_000), highMs: BigInt(Date.now() + 90_000) }];
  await assert.rejects(client.encryptBundle({ payer: alice.address, legs: [{ rollup: "alpha", conditions }] }, [alice]), /windows/);
  const request = client.request.bind(client);
  t.mock.method(client, "request", async (method: string, params?: object) => {
    const result = await request<object>(method, params);
    return method === "seq_getAccount" ? { ...result, fee_balance: "55000" } : result;
  });
  const legs = [pay("alpha", bob.address, 1n), pay("gamma", bob.address, 1n)];
  await assert.rejects(client.encryptBundle({ payer: alice.address, legs }, [alice]), /bundle\.payer: .*deposit/);
  await client.encryptBundle({ payer: alice.address, legs: legs.slice(0, 1) }, [alice]);
});

test("an encrypted wrapper with a prepared header commits", async () => {
  const { networkId, ...header } = await client.prepareBundle({ payer: alice.address, legs: [{ rollup: "outer" }] });
  const nonce = Number(await client.requestChain("outer", "eth_getTransactionCount", account.address, "pending"));
  const legs = [{ rollup: "outer", account, to: newAddress(20), gas: 100_000n, nonce }];
  const wrapper = await buildWrapper(genesis, { ...header, legs });
  const encrypted = await client.encryptBundle(wrapper, [alice]);
  assert.equal((await client.sendEncrypted(encrypted)).status, "committed");
});

test("a leg on a client rollup commits with other legs, aborts them, and can be plain or encrypted", async () => {
  const onBook = (amount: number, memo = makeBinding(alice.address)) =>
    clientLeg({ rollup: "book", transactions: [toHex(`alice bob ${amount} ${memo}`)], gas: 50_000n });
  assert.equal((await send(pay("alpha", bob.address, 1n), onBook(1e9))).reason, "NO:book:REVERT@legs[1]");
  const mixed = await client.sendBundle([{ rollup: "evm-a", account, to: account.address }, onBook(1)], { payer: alice });
  assert.equal(mixed.status, "committed");
  const plain = await client.prepareBundle({ payer: alice.address, legs: [onBook(1, "unbound")], noVerdict: true });
  const published = await client.sendAndWait(await signBundle(plain, [alice]));
  assert.equal(published.status, "published");
  assert.equal((await client.getProof({ kind: "outcome", id: published.id })).status, "published");
  const bound = await send(onBook(1));
  assert.equal(bound.status, "committed");
  assert.equal((await client.getProof({ kind: "outcome", id: bound.id })).status, "committed");
  const secret = await client.encryptBundle({ payer: alice.address, legs: [onBook(1, "unbound")], noVerdict: true }, [alice]);
  assert.equal((await client.sendEncrypted(secret)).status, "published");
  const encrypted = await client.encryptBundle({ payer: alice.address, legs: [onBook(1)] }, [alice]);
  assert.equal((await client.sendEncrypted(encrypted)).status, "committed");
});

test("a query of a client rollup includes the payment that has just committed", async () => {
  const executor = await Client.connect(process.env.BOOK_RPC!);
  executor.minHeights.include(client.minHeights.get());
  const legs = [clientLeg({ rollup: "book", transactions: [toHex("dave erin 5")], gas: 50_000n })];
  for (const balance of [1_000_005, 1_000_010]) {
    const bundle = await executor.prepareBundle({ payer: alice.address, legs, noVerdict: true });
    await executor.sendAndWait(await signBundle(bundle, [alice]));
    assert.equal(await executor.query("book", "query_balance", "erin"), balance);
  }
  client.minHeights.include(executor.minHeights.get());
});

test("a bundle for other recipients does not run, and a system item is not encrypted", async () => {
  const bundle = await client.prepareBundle({ payer: alice.address, legs: [pay("alpha", bob.address, 1n)] });
  const members = [...genesis.members, ...genesis.members];
  const encrypted = await encryptBundle(genesis, bundle, [alice], [{ epoch: 0n, members }]);
  await assert.rejects(client.sendEncrypted(encrypted), { name: "DecryptionError", reason: "WRONG_RECIPIENTS" });
  const system = client.encryptBundle({ payer: alice.address, legs: [{ rollup: "system" }] }, [alice]);
  await assert.rejects(system, { name: "MalformedError", path: "bundle.legs[0].rollup" });
});

test("an encrypted EVM bundle commits, and the effects of its transaction are proven", async () => {
  const to = newAddress(20);
  const legs = ["evm-a", "evm-b"].map((rollup) => ({ rollup, account, to, value: 5n, gas: 100_000n }));
  const numbered = await Promise.all(legs.map(async (leg) => ({ ...leg, nonce: await nonceOf(leg.rollup, account) })));
  const encrypted = await client.encryptEvmBundle({ legs: numbered }, alice);
  const receipt = await client.sendEncrypted(encrypted);
  assert.deepEqual([receipt.status, await ether("evm-b", to)], ["committed", 5n]);
  const { digest: id, rollup } = receipt.legs[1]!;
  const { effects } = await client.getProof({ kind: "effects", id });
  assert.deepEqual(
    effects.map((each) => [each.rollup, each.transactionHash, each.isSuccess]),
    [[rollup, id, true]],
  );
  assert.equal((await client.getProof({ kind: "outcome", id })).id, receipt.id);
});

test("the position, the lists, the verdict and the payer's values of a bundle are proven", async () => {
  const bundle = await client.prepareBundle({ payer: alice.address, legs: [pay("gamma", bob.address, 1n)] });
  const { id, height, index } = await client.sendAndWait(await signBundle(bundle, [alice]));
  assert.equal((await client.getProof({ kind: "inclusion", id })).index, index);
  assert.deepEqual((await client.getProof({ kind: "list", rollup: "gamma", height })).ids, [id]);
  assert.deepEqual((await client.getProof({ kind: "list", rollup: "blobs", height })).ids, []);
  assert.equal((await client.getProof({ kind: "verdict", rollup: "gamma", id })).verdict, "yes");
  const { address } = alice;
  assert.equal((await client.getProof({ kind: "sequence", address, nonce_key: 0, height })).value, bundle.sequence + 1n);
  assert.equal(typeof (await client.getProof({ kind: "fee_balance", address })).value, "bigint");
});

test("the block stream proves what a data rollup published", async () => {
  const { id, height } = await send({ rollup: "blobs", entries: ["0xc0ffee"] });
  const namespace = genesis.rollups.find(({ name }) => name === "blobs")!.id;
  const verifier = new BlockVerifier(client.light, height, namespace);
  const socket = new WebSocket(`${url.replace("http", "ws")}/blocks?from=${height}&namespace=${namespace}`);
  socket.binaryType = "arraybuffer";
  const block = await new Promise<FinalBlock>((resolve, reject) => {
    socket.onclose = reject;
    socket.onmessage = ({ data }) => verifier.add(new Uint8Array(data)).forEach(resolve);
  }).finally(() => socket.close());
  assert.deepEqual(block.publications, [{ bundleId: id, leg: 0, signer: alice.address, entries: ["0xc0ffee"] }]);
});
