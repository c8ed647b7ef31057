"""The state machine that executes the ordered log.

`state.ChainState` is the whole state, `genesis.make_genesis_state` creates it, and `block.apply_block` is the
transition. Every other function applies one rule, which its docstring names. A function whose name starts with `check`
changes nothing, and returns a reason code or `NO_FAILURE`, except that those of `vm` raise `Revert`. The code uses
plain dicts and linear scans where a node needs journals and indexes. `layout` has shared units and layouts.

| Document | Modules, in the order of its rules |
|---|---|
| atomicity.md | `access` (A7c), `entry` and `dependencies` (A9b, A16), `admission` (A3b, A26), `limits` (A3c), |
| | `legs` (A8b), `verdicts` (A8c), `commit_rule` and `decisions` (A8), `commitment` (A11b), `system_items` (A27) |
| vms.md, plugins.md | `vm`, `plugins` (A40) |
| verdicts.md, executors.md | `certificates` (A9d, A9f), `versions` (A49e), `executor` (A12b) |
| deadlines.md | `waiting` (A25) |
| transfers.md | `transfers` and `deliveries` (A19, A19b), `reserves` (A24) |
| fees.md | `fees` (A17), `waiting` (A25e), `growth` and `quotas` (A28), `meters` and `charges` (A54) |
| evm.md, wrappers.md, execution-clients.md | The package `evm`, and `client_blocks` (A38) |
| secured-rollups.md, validity-proofs.md | The package `secured_rollups` |
| encryption.md | `decryption` |
| epochs.md, staking.md | `epochs`, `staking`, `election`, `service` |
| l1-inbox.md, claims.md | `inbox`, `deliveries`, `claims` |
| directory.md | `directory`, `rollup_table` |

Those documents define the terms. The code adds these:

- A *log entry*, usually named `entry`, is what a node tracks about one item. It is not an entry of a state or a leg.
- *Foreign* outputs are those of a bundle's legs on other rollups (A15).
- A *draft* is a copy of the system state on which a system item runs, and which an abort discards (A27).
- A *run* is the result of running legs or a step, together with the writes that the caller may then apply.
"""
