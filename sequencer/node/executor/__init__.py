"""Run an external rollup on an *execution client*, an Ethereum node in another process (specs/execution-api.md).

`execution_client` calls it through the execution API, which `adapter` implements for anvil. `client_endpoint` serves
the rollup's Ethereum methods. The executor is also a *gateway*: it puts users' transactions into wrappers and pays for
them.
"""
