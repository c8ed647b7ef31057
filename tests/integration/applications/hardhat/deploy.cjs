// Deploys the counter with Ignition and prints its total. An idle external rollup gives no further confirmations.
const { ignition } = require("hardhat");

ignition
  .deploy(require("./counter_module.cjs"), { config: { requiredConfirmations: 1 } })
  .then(async ({ counter }) => console.log(String(await counter.total())));
