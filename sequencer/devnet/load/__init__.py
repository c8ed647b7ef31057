"""The load test behind `sequencer load`, which sends traffic at a fixed rate and checks every outcome.

`schedule` plans the transactions, `traffic` signs them, `runner` sends them and `tracker` counts the results.
"""
