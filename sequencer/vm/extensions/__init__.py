"""The VMs that only the extensions in specs/extensions need. Each package has its extension's name.

ethereum            runs Ethereum transactions in this process, with revm
execution_clients   stands for a rollup that geth or another program runs
secured_rollups     runs one step at a time, so that a fraud proof can replay it
"""
