"""Chain replication, without the master that repairs a broken chain.

Writes enter at the head and take effect at the tail, which also serves the reads. It needs reliable
links that keep their order: allow any network fault, and `check` finds a violation.
"""

from raycons.lab import Faults, Node, check, persistent


class Chain(Node):
    """The members form the chain in the order of their names."""

    faults = Faults(loss=False, duplicates=False, reordering=False, crashes=0)
    values = persistent({})

    def on_start(self):
        self.announce("leader" if self.name == self.members[0] else "follower")  # the head

    def on_request(self, request):
        if self.name == self.members[-1 if request.op == "get" else 0]:
            self.on_execute(self.name, request)
        else:
            self.refuse(request)

    def on_execute(self, sender, request):
        result = request.apply(self.values)
        if self.name == self.members[-1]:
            self.reply(request, result)
        else:
            self.send(self.members[self.members.index(self.name) + 1], "execute", request=request)


def replicas_are_equal(nodes):
    """Any member could take over from the tail."""
    return all(node.values == nodes["m1"].values for node in nodes.values())


PROMISES = {"eventually": replicas_are_equal}

if __name__ == "__main__":
    print(check(Chain, **PROMISES))
