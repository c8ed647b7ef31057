"""The chain of each frame in a `callTracer`'s result."""

import json

from sequencer.api.encoding import to_hex
from sequencer.node.rpc.eth.tracing.crossings import read_nested, select_chain, write_nested
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS

CALLS = to_hex(CALLS_ADDRESS)
USER = "0x" + "11" * 20
ALIAS = "0x" + "22" * 20


def make_request(chain_id: int) -> dict[str, object]:
    return {"from": USER, "to": CALLS, "input": f"0x12345678{chain_id:064x}{'ff' * 99}"}


def test_revert_reason_that_imitates_a_frame_is_left_alone() -> None:
    reason = '\\"}]},{"from":"0x33","to":"0x44\\'
    trace = make_request(902) | {"revertReason": reason, "calls": [{"from": CALLS}, {"from": ALIAS}]}
    frames = read_nested(json.dumps(trace, separators=(",", ":")).encode(), 901)
    assert json.loads(write_nested(frames)) == trace
    assert [each.chain_id for each in frames] == [901, 901, 902]


def test_frames_are_selected_at_the_depth_limit_of_the_evm() -> None:
    frames = [
        each for hop in range(512) for each in (make_request(902 - hop % 2), {"from": ALIAS, "to": USER, "input": "0x"})
    ]
    trace = "".join(json.dumps(each, separators=(",", ":"))[:-1] + ',"calls":[' for each in frames) + "]}" * 1_024
    parsed = read_nested(trace.encode(), 901)
    assert [each.chain_id for each in parsed] == [901, 902, 902, 901] * 256
    assert write_nested(parsed).decode() == trace.replace(',"calls":[]', "")
    assert [each.depth for each in select_chain(parsed, 901, None)] == list(range(768))
