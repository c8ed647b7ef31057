"""The parts of a node that a service beside the network, such as a solver or a prover, can reuse.

`JsonRpcServer` serves methods that are defined with `sequencer.sdk.rpc`, and `Disk` writes files that survive a crash.
examples/markets/solver_server.py is a complete service.
"""

from sequencer.node.extensions.cargo import BuildError, build_prover
from sequencer.node.http.config import RpcConfig
from sequencer.node.http.json_server import JsonRpcServer
from sequencer.node.http.jsonrpc import Params
from sequencer.node.http.limits import RpcLimits
from sequencer.node.store.disk import Disk, Durability

__all__ = ["BuildError", "Disk", "Durability", "JsonRpcServer", "Params", "RpcConfig", "RpcLimits", "build_prover"]
