"""The handlers that execute blocks and transactions, or ask about the resulting state."""
