"""The anvil adapter, which implements the execution API of specs/execution-api.md on top of Foundry's anvil.

An executor runs it in its own process by default. `sequencer node adapter anvil` serves the same methods over HTTP.
"""
