"""The wire objects of objects.md and messages.md. `sequencer_spec.encoding` encodes and decodes all of them."""
