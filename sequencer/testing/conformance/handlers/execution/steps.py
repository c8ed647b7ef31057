"""The handler that replays one step of a secured rollup from a witness (W9)."""

from hashlib import sha256

from sequencer.api.encoding import to_hex
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.items.extensions.steps import Step
from sequencer.protocol.state.state_tree import StateTree
from sequencer.protocol.state.witness import PartialTree
from sequencer.testing.conformance.probe_vm import PROBE
from sequencer.testing.conformance.vectors import Json, from_hex
from sequencer.vm.extensions.ethereum.execution import run_to_end
from sequencer.vm.extensions.secured_rollups import StepVM, replay_step
from sequencer.vm.interface import LegFailure
from sequencer.vm.registry import BUILTIN_VMS, make_vm_factory


def _replay(given: Json) -> Json:
    genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    step = decode(from_hex(given["step"]), Step, "step")
    rollup = genesis.get_rollup(given["rollup"])
    root = from_hex(given["root"])
    witness = [from_hex(node) for node in given["witness"]] + [bytes(given["filler"]["length"])] * given["filler"][
        "count"
    ]
    vm = make_vm_factory({**BUILTIN_VMS, "probe": PROBE}[rollup.vm], rollup, genesis)(StateTree())
    assert isinstance(vm, StepVM)
    if (result := run_to_end(replay_step(vm, root, witness, step))) is None:
        return {"valid": False}
    tree = PartialTree.from_witness(root, witness)
    effects = run_to_end(vm.function.run(tree, step))
    return {
        "valid": True,
        "result": to_hex(encode(result)),
        "reason": effects.reason if isinstance(effects, LegFailure) else "",
        "load": tree.nodes.size,
        "loaded": sorted({to_hex(sha256(node).digest()) for node in tree.nodes.witness}),
    }


HANDLERS = {"step_replay": _replay}
