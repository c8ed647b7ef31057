"""Compile sequencer/api/contracts/src into sequencer/api/contracts/artifacts with the solc that package.json pins.

Run `npm install` first. The bytecode has no metadata, so it depends on neither comments nor paths.
"""

import json
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
SOURCES = ROOT / "sequencer/api/contracts/src"
ARTIFACTS = ROOT / "sequencer/api/contracts/artifacts"
SETTINGS = {
    "evmVersion": "osaka",
    "optimizer": {"enabled": True, "runs": 200},
    "metadata": {"appendCBOR": False, "bytecodeHash": "none"},
    "outputSelection": {"*": {"*": ["abi", "evm.bytecode.object", "evm.deployedBytecode.object"]}},
}
COMPILE = "process.stdout.write(require('solc').compile(fs.readFileSync(0, 'utf8')))"


def build_artifacts() -> dict[str, str]:
    """Return the text of each deployable contract's artifact by file name."""
    paths = sorted(SOURCES.rglob("*.sol"))
    sources = {path.relative_to(SOURCES).as_posix(): {"content": path.read_text()} for path in paths}
    request = json.dumps({"language": "Solidity", "sources": sources, "settings": SETTINGS})
    output = json.loads(subprocess.check_output(["node", "-e", COMPILE], input=request, cwd=ROOT, text=True))
    if errors := [error["formattedMessage"] for error in output.get("errors", ()) if error["severity"] == "error"]:
        raise SystemExit("\n".join(errors))
    artifacts = {}
    for contracts in output["contracts"].values():
        for name, contract in contracts.items():
            if contract["evm"]["bytecode"]["object"]:
                code = {key: "0x" + contract["evm"][key]["object"] for key in ("bytecode", "deployedBytecode")}
                artifacts[f"{name}.json"] = json.dumps({"abi": contract["abi"], **code}, separators=(",", ":")) + "\n"
    return artifacts


def main() -> None:
    artifacts = build_artifacts()
    for path in ARTIFACTS.glob("*.json"):
        path.unlink()
    for name, text in artifacts.items():
        (ARTIFACTS / name).write_text(text)


if __name__ == "__main__":
    main()
