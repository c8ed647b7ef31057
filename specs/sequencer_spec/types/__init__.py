"""The wire objects of objects.md and messages.md. `sequencer_spec.encoding` encodes and decodes all of them.

Start with `primitives`, and then follow a transaction: `bundle`, `item`, `batch`, `block`, `vote`, `outcome` and
`commitment`. `committee`, `parameters` and `genesis` define a network. Read the others with the feature that they name.

A method `validate` is part of decoding, and needs only the object. A method `verify` checks its signatures or proofs.
Both raise `InvalidError`. A heading in quotes is one of the core, unless the module names another document.
"""
