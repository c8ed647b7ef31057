"""An adapter that runs a Cosmos SDK application as a rollup (docs/guides/your-chain.md)."""
