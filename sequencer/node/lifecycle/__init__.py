"""Prepare a node's start, and bring it to an orderly stop.

Before its first write, a node divides its open files with `file_limit`. `signals` begins a shutdown, and
`stop_record` keeps the cause for the next start.
"""
