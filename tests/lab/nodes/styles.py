"""The same protocol with its timeouts written in other styles."""

TICK_S = 0.01


class Polling:
    """Compares the clock with its deadlines at every tick."""

    def on_start(self):
        self.deadlines = {}
        super().set_timer("tick", TICK_S)
        super().on_start()

    def set_timer(self, name, seconds):
        self.deadlines[name] = self.clock() + seconds

    def cancel_timer(self, name):
        self.deadlines.pop(name, None)

    def clock(self):
        return self.now

    def on_tick(self):
        super().set_timer("tick", TICK_S)
        for name in [name for name, due in self.deadlines.items() if due <= self.clock()]:
            del self.deadlines[name]
            getattr(self, f"on_{name}")()


class Counting(Polling):
    """Counts ticks, as etcd does, and never reads the clock."""

    ticks = 0

    def clock(self):
        return self.ticks * TICK_S

    def on_tick(self):
        self.ticks += 1
        super().on_tick()


STYLES = Polling, Counting


def restyled(protocol, style):
    return type(protocol.__name__, (style, protocol), {})
