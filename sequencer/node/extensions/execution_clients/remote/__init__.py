"""The adapter of any program that serves the execution protocol (A59, A60).

adapter     checks the program's answers, and gives its blocks hashes that other executors can verify
connection  the three methods and users' queries, over authenticated JSON-RPC
process     starts the program if the operator runs none
"""
