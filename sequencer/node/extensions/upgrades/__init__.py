"""Take a node's home from one genesis to the next, in place (specs/extensions/upgrades.md).

The validators' operators agree on a *plan*, which names the last epoch and the changes, and put it into their homes.
The end of that epoch is the *halt*. From there the node needs nobody's help:

    upgrade.toml            The node stops following the chain at the halt.           `plan_file`, `watcher`
    upgrade/export          It writes its state, which is all that the next           `exports`
                            release needs to read.
    upgrade/genesis.bin     It derives the next genesis from those two files.         `preparation`
    upgrades/HEIGHT-HASH/   It converts the home, which is the *switch*.              `switch`

Each step begins from the files of the one before it, so a node that is killed continues at its next start. If the plan
names another release, the running node stops after the export, and the new release takes the remaining steps.

Any other node needs no plan. Its upgraded peers prove the next genesis, its *successor* (`successor_server`,
`successor_fetcher`), which then takes the place of the plan in these steps (`successor`).

If the new release is started before the halt, it lets the earlier one run the node until then (`earlier_release`).
That release comes from `release_history`, with a few `release_edits`.

After the loss of a quorum there is no halt. The operator then supplies the export and the genesis of a *recovery*, and
the same switch follows.
"""
