"""Byzantine agreement among a fixed list of members, using the hashgraph algorithm.

The modules follow L. Baird, "The Swirlds hashgraph consensus algorithm", SWIRLDS-TR-2016-01:

    wire.hashgraph   Events, signatures and fork proofs
    graph            Ancestors, forks, seeing and strongly seeing
    consensus        Rounds, witnesses, virtual voting and the consensus order
    agreement        The results that count, as a function of that order
    participant      One member's gossip protocol, without I/O
    driver           A participant with a clock and a network
"""
