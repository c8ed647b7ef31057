import ignitionEthers from "@nomicfoundation/hardhat-ignition-ethers";
import mocha from "@nomicfoundation/hardhat-mocha";
import networkHelpers from "@nomicfoundation/hardhat-network-helpers";
import settings from "./settings.js"; // The test writes this file.

export default { ...settings, plugins: [ignitionEthers, mocha, networkHelpers], test: { mocha: { timeout: 120_000 } } };
