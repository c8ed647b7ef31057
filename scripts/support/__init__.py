"""The code that both scripts and tests use, and that no command of the installed package needs.

`network_model` runs replicas in virtual time and charges them their real CPU time. `replicas` configures them, and
`hot_pools` gives them conflicting bundles. `hostile_programs` has an assembler and the most expensive EVM programs, and
`slices` measures them. `tables` formats measurements as Markdown.
"""
