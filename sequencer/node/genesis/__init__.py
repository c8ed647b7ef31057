"""Create a network from the options of `sequencer init`: its genesis, its keys and its files. Start at `network`."""
