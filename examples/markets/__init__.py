"""The library behind the examples `route`, `rebalance` and `orderbook`: a router, a solver, an agent and a matcher."""
