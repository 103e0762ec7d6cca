"""A mechanism driver for Neutron that binds every port to the test hosts' bridge. Open vSwitch would need a module in the kernel."""

from neutron_lib.plugins.ml2 import api


class Driver(api.MechanismDriver):
    def initialize(self) -> None:
        pass

    def bind_port(self, context: api.PortContext) -> None:
        context.set_binding(context.segments_to_bind[0][api.ID], "bridge", {"bridge_name": "br0"}, "ACTIVE")
