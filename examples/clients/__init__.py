"""Execution clients that let other kinds of chain join a bundle (A59)."""
