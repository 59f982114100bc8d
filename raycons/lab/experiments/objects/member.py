"""The user's object in an experiment's member on Ray."""

from raycons.lab.experiments.objects.reports import ReportingMachine
from raycons.runtime.member.process.user_object import UserObject


class ReportingObject(UserObject):
    """It has no directory, so it does not blame a call for a kill that was a step."""

    machine_class = ReportingMachine
    machine: ReportingMachine
