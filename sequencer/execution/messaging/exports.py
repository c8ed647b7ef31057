"""Release the exports of a secured rollup once their steps are final (W7).

A released message waits in the system state under `outbox/<hex message id>`, so its delivery needs no proof. Its amount
is already in transit (A24).
"""

from __future__ import annotations

from collections.abc import Container

from sequencer.execution.messaging import deliveries, reserves
from sequencer.protocol.items.assets import SYSTEM_SIZE_KEY, make_outbox_key, make_withdrawn_key
from sequencer.protocol.items.cross_rollup import CrossRollupMessage
from sequencer.protocol.items.inbox import ETHER
from sequencer.protocol.items.steps import L1_DESTINATION
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.state.journal import Journal


def release_export(
    system: Journal, source: RollupId, export: CrossRollupMessage, destinations: Container[RollupId]
) -> None:
    """Move an export out of its rollup's reserve, or drop it if it cannot be a true one.

    A false export gets here only if nobody has challenged it. It must then still not create assets.
    """
    reserve_key, outbox_key = reserves.make_reserve_key(source, export.asset), make_outbox_key(export.id)
    if export.source != source or export.destination not in destinations:
        return
    # mutant: export_reserve_unchecked
    if export.amount > system.get_amount(reserve_key):
        return
    if export.destination != L1_DESTINATION:
        if system.get(outbox_key) is None and system.get(deliveries.make_delivered_key(export.id)) is None:
            system.set(outbox_key, export.to_bytes())
            deliveries.reserve_sends(system, {source: 1})
            reserves.record_departure(system, export)
    elif export.asset == ETHER and any(payee := export.to[-20:]):
        system.add(reserve_key, -export.amount)
        checkpoint = system.checkpoint()
        system.add(make_withdrawn_key(payee), export.amount)
        system.add(SYSTEM_SIZE_KEY, system.get_growth_since(checkpoint))
