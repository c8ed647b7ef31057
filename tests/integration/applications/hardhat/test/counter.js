import assert from "node:assert/strict";
import { network } from "hardhat";
import counterModule from "../counter_module.js";

const { ethers, ignition, networkHelpers: helpers } = await network.create();

async function deploy() {
  return { ...(await ignition.deploy(counterModule)), number: await helpers.time.latestBlock() };
}

describe("Counter", () => {
  for (const amount of [10n, 20n]) {
    it(`starts from the fixture and adds ${amount}`, async () => {
      const { counter, number } = await helpers.loadFixture(deploy);
      assert.equal(await helpers.time.latestBlock(), number);
      await counter.add(amount);
      assert.equal(await counter.total(), 8n + amount);
      await assert.rejects(counter.add(0), /amount is zero/);
    });
  }

  it("sees a later time and more blocks", async () => {
    const { number } = await helpers.loadFixture(deploy);
    const start = await helpers.time.latest();
    await helpers.time.increase(86_400);
    assert.equal(await helpers.time.latest(), start + 86_400);
    await helpers.mine(10);
    assert.equal(await helpers.time.latestBlock(), number + 11);
  });

  it("takes a call from an impersonated account", async () => {
    const { counter } = await helpers.loadFixture(deploy);
    const whale = await ethers.getImpersonatedSigner(ethers.Wallet.createRandom().address);
    await helpers.setBalance(whale.address, 10n ** 18n);
    const { logs } = await (await counter.connect(whale).add(1)).wait();
    assert.equal(logs[0].args.sender, whale.address);
  });
});
