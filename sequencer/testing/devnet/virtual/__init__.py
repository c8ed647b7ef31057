"""Run whole nodes and a fault script in one process, in virtual time and repeatably from a seed.

A *world* is one event loop that takes the place of the operating system. It supplies the clocks, randomness, threads,
TCP and the durability of files, so the node, libp2p and the SDK run unchanged. Its clock advances only while everything
waits. A *machine* is a group of the world's tasks and sockets that is paused or killed as a whole, like a process. A
*script thread* is the thread that has opened the world, or one that such a thread has started.

    scheduler      the event loop, the machines, and the turns of script threads
    stall          worker jobs whose syncs hang
    tcp            sockets
    disk           what a power cut leaves of a directory
    memory_limit   ends a run before its files fill the memory
    work           the units of work for which a slow machine needs time
    world          replaces functions of the standard library and of trio with the above, and restores them
    interception   records the nodes' messages, and holds or drops chosen ones
    node           runs a node on a machine
    launcher       runs `sequencer devnet` in a world
"""
