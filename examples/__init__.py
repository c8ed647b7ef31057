"""Small programs that demonstrate cross-rollup bundles on a devnet. Run them with `sequencer example NAME`."""
