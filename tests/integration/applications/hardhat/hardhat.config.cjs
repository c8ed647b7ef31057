require("@nomicfoundation/hardhat-ignition-ethers");

module.exports = { networks: { devnet: { url: process.env.ETH_RPC_URL } }, mocha: { timeout: 120_000 } };
