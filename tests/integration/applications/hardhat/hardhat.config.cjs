require("@nomicfoundation/hardhat-ignition-ethers");

const accounts = process.env.PRIVATE_KEY ? [process.env.PRIVATE_KEY] : "remote";
module.exports = { networks: { devnet: { url: process.env.ETH_RPC_URL, accounts } }, mocha: { timeout: 120_000 } };
