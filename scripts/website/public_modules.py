"""The modules whose `__all__` is the public Python API."""

PUBLIC_MODULES = {
    "sequencer.sdk": ("BundleBuilder", "Account", "Client", "SyncClient", "Sender"),
    "sequencer.sdk.evm": ("EvmClient",),
    "sequencer.sdk.abi": (),
    "sequencer.sdk.bridge": ("Bridge",),
    "sequencer.sdk.rpc": ("Endpoint",),
    "sequencer.sdk.execution_server": (),
    "sequencer.sdk.private_rollups": (),
    "sequencer.vm": ("VMDefinition", "LegContext"),
    "sequencer.testing": ("Devnet", "Checker"),
    "sequencer.testing.behaviours": ("Behaviour",),
    "sequencer.node.toolkit": (),
}
"""Each module with its main classes, which come first on its page and must have an example."""
