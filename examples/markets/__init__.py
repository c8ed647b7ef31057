"""The library behind the examples `route` and `rebalance`: a router, a solver and a rebalancing agent."""
