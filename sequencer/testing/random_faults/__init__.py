"""Run a user's workloads, or `sequencer chaos`, under drawn or saved faults. See docs/guides/test-your-application.md.

A *step* is one call, such as `pause('val1')`, with its time. An *episode* is a series of steps that ends with `heal()`.

    targets      finds out which faults a devnet can have
    schedule     draws `episodes` for it, among which are the long ones of `outages`
    fault_list   writes steps as text, and reads them back
    runner       is the one loop that performs steps
    workloads    calls a user's functions meanwhile
    injection    combines these in `inject_faults`
    shrinker     removes the steps that a failure does not need
"""
