"""The rules that keep a secured rollup's funds safe from its own executors (W5-W12).

`sequencer.protocol.secured_rollups` defines the terms. The coordinator calls only `supervisor`, which uses the rest:

1. `bonds` decides whose signatures count, and slashes.
2. `segments` hashes each committed step.
3. `assertions` admits the results of a segment, and `fraud_proofs` replays a step that `uploads` has received.
   On a validity rollup, `validity` records each step as a payment and verifies the proofs.
4. `finality` releases the transfers of a segment.

`step_log` is not part of the protocol. It holds what an executor needs in order to assert and to challenge.
Neither is `retention`, which says how many blocks other nodes keep for it.
"""
