"""The rows and the relays of the table of ways to send, in `tests/integration/devnet/test_ways_to_send.py`."""
