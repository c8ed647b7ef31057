"""Check a program that serves the execution protocol (specs/extensions/execution-clients/execution-protocol.md).

samples  the transactions that the program's author supplies
session  starts copies of the program, and sends them blocks
checks   the requirements
"""
