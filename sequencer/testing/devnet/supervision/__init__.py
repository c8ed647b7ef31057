"""Watch a running devnet, and describe its blocks in the log and the dashboard."""
