"""Failure detection and node status: SWIM with Lifeguard, plus gossiped soft state.

    swim          `Gossip`, the protocol without I/O; each call returns messages to send
    member_state  member states, the probe topology and broadcast queues
    probing       the failure detector: direct and indirect probes
    timing        timeouts, timers, local health and partition detection
    driver        runs the protocol on a clock and peer connections
    discovery     finds peer addresses, using `addresses`, `mdns` and `tailscale`

A member's probers are the nodes that can have a connection to it. A failed probe starts a
suspicion, which spreads by gossip and is included in every message to the suspect. Other probers
then probe it early, and each confirmation shortens the suspicion timeout. The suspect either
refutes the suspicion with a higher incarnation or is declared dead by a prober.
"""
