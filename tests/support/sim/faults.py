"""A small simulated cluster for fault injection tests."""

import random

from ringrift.node.raft.storage import bootstrap_storage
from ringrift.sim.checkers.monitor import InvariantMonitor
from ringrift.sim.faults import Fault, FaultInjector
from ringrift.sim.machine import CLUSTER_ID, Machine, SimulationContext
from ringrift.sim.network import EventQueue, Network
from ringrift.sim.process import CoreProcess
from ringrift.sim.trace import Trace

NAMES = ("a", "b", "c")


class FaultHarness:
    """Three running machines with scheduled faults."""

    def __init__(self, *faults: Fault) -> None:
        self.events = EventQueue()
        self.network = Network(self.events, random.Random(1))
        monitor = InvariantMonitor(lambda: self.events.now, NAMES)
        self.network.register("w", lambda sender, message: None)
        self.trace = Trace(lambda: self.events.now, "plain")
        context = SimulationContext(self.events, self.network, monitor, self.trace, CoreProcess)
        self.machines = context.machines
        for name in NAMES:
            machine = Machine(name, context, random.Random(name))
            bootstrap_storage(machine.disk, CLUSTER_ID, name, NAMES)
        for machine in self.machines.values():
            machine.start()
        FaultInjector(("w",), context, random.Random(2)).schedule(list(faults))
