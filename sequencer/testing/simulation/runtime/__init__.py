"""The simulated machine on which replicas run: virtual time, clocks, network, disks and signatures."""
