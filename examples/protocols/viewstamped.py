"""Viewstamped Replication Revisited, and the bug that Vanlightly found in its state transfer.

A disk replaces the paper's recovery protocol, and a state transfer sends the whole log.
"""

from raycons.lab import Node, check, persistent


class Viewstamped(Node):
    """The members take turns as the primary. Reads go through the log."""

    view = persistent(0)
    normal_view = persistent(0)  # the last view whose log this member has received
    log = persistent([])
    commit = persistent(0)  # the number of executed requests
    values = persistent({})

    def primary(self):
        return self.members[self.view % len(self.members)]

    def leads(self):
        return self.name == self.primary() and self.normal_view == self.view

    def announce_role(self):
        self.announce("leader" if self.leads() else "follower", self.view)

    def on_start(self):
        self.stored, self.logs = {}, {}
        self.announce_role()
        self.wait()

    def wait(self):
        self.set_timer("timeout", 0.06 if self.leads() else self.random.uniform(0.2, 0.4))

    def on_timeout(self):
        if self.leads():
            self.prepare()
        else:
            self.send(self.members, "start_view_change", view=self.view + 1)
        self.wait()

    # Normal operation

    def on_request(self, request):
        if self.leads():
            self.prepare(request)
        else:
            self.refuse(request)

    def prepare(self, *new):
        at = len(self.log)
        self.send(self.peers, "prepare", view=self.view, at=at, new=new, commit=self.commit)
        self.log += new

    def on_prepare(self, sender, view, at, new, commit):
        if view < self.view:
            return
        if view > self.normal_view or at > len(self.log):
            self.catch_up(sender, view)
        elif at == len(self.log):
            self.log += new
            self.execute(commit)
            self.acknowledge()

    def acknowledge(self):
        self.send(self.primary(), "prepare_ok", view=self.view, length=len(self.log))
        self.wait()

    def on_prepare_ok(self, sender, view, length):
        if view == self.view and self.leads():
            self.stored |= {sender: length, self.name: len(self.log)}
            self.execute(sorted(self.stored.get(each, 0) for each in self.members)[-self.majority])

    def execute(self, commit):
        for request in self.log[self.commit : commit]:
            self.decide(self.commit, request)
            self.reply(request, request.apply(self.values))
            self.commit += 1

    # View changes

    def on_start_view_change(self, sender, view):
        if view > self.view:
            self.view, self.logs = view, {}
            rank = self.normal_view, len(self.log)
            self.send(self.primary(), "do_view_change", view=view, rank=rank, log=self.log)
            self.announce_role()
            self.wait()

    def on_do_view_change(self, sender, view, rank, log):
        self.on_start_view_change(sender, view)
        if view == self.view and not self.leads():
            self.logs[sender] = rank, log
            if len(self.logs) >= self.majority:
                self.log, self.normal_view, self.stored = max(self.logs.values())[1], view, {}
                self.send(self.peers, "new_state", view=view, log=self.log)
                self.announce_role()
                self.wait()

    # State transfer

    def catch_up(self, primary, view):
        self.send(primary, "get_state")

    def on_get_state(self, sender):
        if self.leads():
            self.send(sender, "new_state", view=self.view, log=self.log)

    def on_new_state(self, sender, view, log):
        if view >= self.view and (view, len(log)) > (self.normal_view, len(self.log)):
            self.view, self.normal_view, self.log = view, view, log
            self.announce_role()
            self.acknowledge()


class TruncatesFirst(Viewstamped):
    """As in section 5.2, a member that hears of a later view first cuts its log at `commit`.

    It also joins that view. If another view change comes before the new state, its short log then
    outranks complete ones, and acknowledged requests are lost.
    """

    def catch_up(self, primary, view):
        if view > self.view:
            self.view = self.normal_view = view
            del self.log[self.commit :]
        super().catch_up(primary, view)


if __name__ == "__main__":
    print(check(TruncatesFirst))
