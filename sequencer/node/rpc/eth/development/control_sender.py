"""Put a test control into the log, so that all validators apply it (A44)."""

import secrets

import trio

from sequencer.api.errors import explain_abort
from sequencer.execution.extensions.development.controller import BUSY, NO_SNAPSHOT
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.eth.backend import EvmBackend
from sequencer.node.rpc.eth.chain import make_error
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.ethereum.state import make_account_key
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions import control as controls
from sequencer.protocol.items.extensions.control import CONTROLLER, FRAGMENT_BYTES, MAX_FRAGMENTS, Control, Fragment
from sequencer.protocol.items.outcome import Reason, Status

RETRY_SECONDS = 0.05
_TRANSIENT_REJECTIONS = (Reason.QUEUE_FULL, Reason.SEQUENCE_USED)


def require_embedded_chains(genesis: Genesis, control: Control) -> None:
    """Raise `RpcError` for a control that would set the embedded EVM rollups apart from one on executors."""
    names = ", ".join(rollup.name for rollup in genesis.rollups if rollup.is_external and rollup.chain_id)
    if not names:
        return
    if isinstance(control, controls.TakeSnapshot | controls.RevertToSnapshot | controls.Reset):
        problem = f"snapshots and resets cannot cover the executors of {names}, so they would undo half of a bundle"
    elif _moves_clock(control):
        problem = f"the executors of {names} keep the real time, so the legs of a bundle would run at different times"
    else:
        return
    raise make_error(f"this test control is refused: {problem}; use a devnet whose EVM rollups are all embedded")


def _moves_clock(control: Control) -> bool:
    if isinstance(control, controls.Mine):
        return control.interval > 0
    return isinstance(control, controls.IncreaseTime | controls.SetTime | controls.SetTimestampInterval)


async def send_control(node: RpcBackend, backend: EvmBackend, control: Control) -> bool:
    """Retry until the control commits and its effect can be read. Raise `RpcError` if the network refuses it.

    Return false instead for a revert to an unknown snapshot, and for a new snapshot that may need another id.
    """
    if rejection := controls.check_control_rules(control, node.amended_genesis.item_rules):
        raise make_error(f"this test control {rejection.detail}")
    require_embedded_chains(node.amended_genesis, control)
    entries = controls.split_control(control, secrets.randbits(63))
    if len(entries) > MAX_FRAGMENTS:
        raise make_error(f"this test control exceeds {MAX_FRAGMENTS * FRAGMENT_BYTES >> 20} MiB; split it")
    if isinstance(control, controls.EditAccounts) and control.rollup in backend.upstreams:
        for edit in control.edits:
            await backend.upstreams[control.rollup].load(make_account_key(edit.address))
    while True:
        for entry in entries:
            if reason := await _send_entry(node, backend, entry):
                break
        else:
            return True
        if reason not in (BUSY, NO_SNAPSHOT):
            raise make_error(f"this test control aborted with {reason}. {explain_abort(reason)}")
        if reason == NO_SNAPSHOT or isinstance(control, controls.TakeSnapshot):
            return False
        if len(entries) > 1:  # The fragments of two nodes would otherwise keep replacing each other.
            await trio.sleep(RETRY_SECONDS * secrets.randbelow(4 * len(entries)))


async def _send_entry(node: RpcBackend, backend: EvmBackend, entry: Control | Fragment) -> str:
    """Submit one item, and return its abort reason. That is `BUSY` if another node has taken its sequence number."""
    payer = CONTROLLER.public_key
    leg = controls.make_control_leg(CONTROLLER.public_key, entry)
    valid_until = 2**62 + secrets.randbits(62)  # Equal controls from two nodes must not have the same id.
    bundle = Bundle(
        network_id=node.amended_genesis.network_id,
        payer=payer,
        nonce_key=0,
        sequence=backend.get_pending_sequence(payer),
        valid_from=0,
        valid_until=valid_until,
        deps=(),
        legs=(leg,),
    )
    item = SignedBundle(bundle, (CONTROLLER.sign(bundle.signing_bytes),))
    (submitted,) = await node.submit_items((item.item_bytes,))
    if (rejection := submitted.rejection) is not None:
        if rejection.reason not in _TRANSIENT_REJECTIONS:
            raise make_error(f"this test control was rejected: {rejection.sentence}")
        await trio.sleep(RETRY_SECONDS)
        return BUSY
    await backend.wait_until_executed({item.id})
    record = await node.get_transaction(item.id)
    if record is None or record.result is None or record.result.status is Status.INADMISSIBLE:
        return BUSY
    return record.result.reason
