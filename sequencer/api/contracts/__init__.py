"""The Solidity contracts in `src`, and their compiled artifacts. `scripts/build_contracts.py` rebuilds those."""

import json
from functools import cache
from importlib.resources import files
from typing import Any, NamedTuple

from sequencer.protocol.display import readable
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.hashing import keccak

CREATE2_DEPLOYER = bytes.fromhex("4e59b44847b379578588920ca78fbf26c0b4956c")
CREATE2_DEPLOYER_CODE = bytes.fromhex(
    "7f" + "ff" * 31 + "e03601600081602082378035828234f58015156039578182fd5b8082525050506014600cf3"
)
"""The deterministic deployment proxy, whose calldata is a salt and initcode. Foundry expects exactly this code."""
MULTICALL_ADDRESS = bytes.fromhex("ca11bde05977b3631167028862be2a173976ca11")
"""The address of Multicall3 on most chains. A new Ethereum rollup has the compatible `Multicall` there."""
WETH_ADDRESS = b"\x42" + (6).to_bytes(19)
"""The address of WETH on the OP Stack. A development genesis has `WrappedEther` there."""
GATEWAY_ADDRESS = (0xB0D5).to_bytes(20)
"""The ERC-7786 gateway of every embedded EVM rollup."""
TOKEN_BRIDGE_ADDRESS = (0xB0D7).to_bytes(20)
"""The bridge for ERC-7802 tokens of every embedded EVM rollup."""
SUPERCHAIN_PREDEPLOYS = {
    b"\x42" + number.to_bytes(19): {0x23: "SuperchainMessenger", 0x28: "SuperchainBridge"}.get(
        number, "SuperchainUnsupported"
    )
    for number in range(0x22, 0x29)
}
"""The contract that a development genesis has at the address of each of the Superchain's interop predeploys."""


@readable(hidden=["abi"])
class Contract(NamedTuple):
    """A compiled contract."""

    abi: list[dict[str, Any]]
    bytecode: bytes
    """The initcode, to which a deployment appends the constructor's arguments."""
    deployed_bytecode: bytes
    """The runtime code, with zeros in place of immutable variables."""


def list_contracts() -> list[str]:
    """Return the names of the included contracts in alphabetical order."""
    return sorted(entry.name.removesuffix(".json") for entry in (files(__name__) / "artifacts").iterdir())


@cache
def load_contract(name: str) -> Contract:
    """Return an included contract, such as `Token`."""
    artifact = json.loads((files(__name__) / "artifacts" / f"{name}.json").read_text())
    return Contract(artifact["abi"], *(bytes.fromhex(artifact[key][2:]) for key in ("bytecode", "deployedBytecode")))


def compute_create2_address(salt: bytes, initcode: bytes) -> bytes:
    """Return the address at which `CREATE2_DEPLOYER` creates a contract (EIP-1014)."""
    if len(salt) != 32:
        raise LocalError(f"salt: expected 32 bytes, got {len(salt)}")
    return keccak(b"\xff" + CREATE2_DEPLOYER + salt + keccak(initcode))[-20:]
