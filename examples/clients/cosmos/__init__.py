"""An adapter that runs a Cosmos SDK application as a rollup (docs/guides/cosmos.md)."""
