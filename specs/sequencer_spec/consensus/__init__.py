"""The executable form of lanes.md, ordering.md and the documents on timers, forwarding, delivery and restarts.

Read the modules in this order:

1. `voting`, `timeouts`, `ordering`, `signed_heights` and `spam` state the rules as formulas and conditions. The
   simulator's checkers use some of them too. `headers` lists the fields that they read.
2. `host` is what a validator can do: sign, write to its disk, send messages and read its clocks.
3. `lanes` and `fetches` spread the batches.
4. `validator` combines all of these into a model of one validator, which generates the step vectors.
5. `certifier` signs the results of execution, and `detection` finds evidence of offences.

`finality` is a separate model of one rule, with its own vectors.

The code adds two terms. A *confirmation* is a validator's report, in a HELLO or a link report, that it holds no newer
batch of this validator's lane (D3b). The *detector* is the part of a validator that follows "Handling evidence".
"""
