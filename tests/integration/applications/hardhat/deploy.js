// Deploys the counter with Ignition and prints its total.
import { network } from "hardhat";
import counterModule from "./counter_module.js";

const { ignition } = await network.create("chain");
const { counter } = await ignition.deploy(counterModule);
console.log(String(await counter.total()));
