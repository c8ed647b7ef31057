"""Typed JSON-RPC calls to a single node, their results, and the encodings that they use.

Most programs need only `sequencer.sdk.Client`, whose methods return the `*Response` types of this module. A response
is one node's report, and proves nothing. Use this module for a call that `Client` has no method for, or to define the
methods of your own service.

`methods` has a `Method` for each entry of the JSON-RPC reference, such as `GET_STATE` for `seq_getState`. Its
attribute `params` is the type of the parameters. `encode` and `decode` convert protocol objects, such as a `Bundle`,
to and from their canonical bytes.
"""

from sequencer.api import methods
from sequencer.api.encoding import Amount, Hex32, Hex64, ItemHex, StrictStruct, Text, to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.ethereum import Address, Data, Hash, Quantity, Quantity64
from sequencer.api.methods import Method, NoParams
from sequencer.api.results.blocks import BlocksResponse
from sequencer.api.results.bridge import BridgeStatusResponse
from sequencer.api.results.rollups import DirectoryResponse
from sequencer.api.results.state import AccountResponse, DevAccount, StateResponse
from sequencer.api.results.status import StatusResponse
from sequencer.api.results.submissions import ReceiptResponse, SimulationResponse, SubmissionResponse, TransactionStatus
from sequencer.api.results.validators import SlashingInfo, StakesResponse
from sequencer.api.secured_rollups import SecurityInfo
from sequencer.protocol.codec import decode, encode
from sequencer.sdk.connection.transport import Connection, Endpoint

__all__ = [
    "AccountResponse",
    "Address",
    "Amount",
    "BlocksResponse",
    "BridgeStatusResponse",
    "Connection",
    "Data",
    "DevAccount",
    "DirectoryResponse",
    "Endpoint",
    "ErrorCode",
    "Hash",
    "Hex32",
    "Hex64",
    "ItemHex",
    "Method",
    "NoParams",
    "Quantity",
    "Quantity64",
    "ReceiptResponse",
    "RpcError",
    "SecurityInfo",
    "SimulationResponse",
    "SlashingInfo",
    "StakesResponse",
    "StateResponse",
    "StatusResponse",
    "StrictStruct",
    "SubmissionResponse",
    "Text",
    "TransactionStatus",
    "decode",
    "encode",
    "methods",
    "to_hex",
]
