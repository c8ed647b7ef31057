"""The state machine that executes the ordered log.

`state.ChainState` is the whole state, `genesis.make_genesis_state` creates it, and `block.apply_block` is the
transition. Every other function applies one rule, which its docstring names. A function whose name starts with `check`
changes nothing, and returns a reason code or an empty string. The code uses plain dicts and linear scans where a node
needs journals and indexes.

| Document | Modules, in the order of its rules |
|---|---|
| atomicity.md, admission | `admission` (A3, A6, A26), `limits` (A3) |
| atomicity.md, execution | `access` (A7), `commit_rule`, `verdicts`, `legs` and `decisions` (A8), |
| | `entry` and `certificates` (A9), `commitment` (A11), `executor` (A12), `dependencies` (A16) |
| atomicity.md, the rest | `fees` (A17), `growth` and `quotas` (A28), `deliveries` and `transfers` (A19), |
| | `reserves` (A24), `system_items` (A27), `waiting` (A25), `vm`, `plugins` (A40) |
| evm.md, wrappers.md, execution-clients.md | The package `evm` |
| security.md, validity.md | The package `security` |
| encryption.md | `decryption` |
| epochs.md, staking.md | `epochs`, `staking`, `election`, `service` |
| settlement.md, solvency.md | `inbox`, `deliveries`, `claims` |
| directory.md | `directory`, `rollup_table` |

atomicity.md defines the terms. In addition, an item's *parents* on a rollup are its direct ancestors there.
"""
