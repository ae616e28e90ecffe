"""A stand-in for a scheduler's module. The test chooses its answers."""

from hadelect.core.vocabulary import Outcome
from hadelect.schedulers.service import Counter, LostJob, QueryResult, Service, StartPlan, Survey


class StandInService(Service):
    def __init__(self):
        super().__init__(lambda: None)
        self.answers, self.left_over, self.next_id = [], "", 100
        self.clean_ups, self.surveys, self.commands = [], [], ()
        self.error = self.agrees = None
        self.release = "old"

    def ask(self, *, leads):
        return self.answers.pop(0) if self.answers else QueryResult(Outcome.DONE)

    def obstacles(self, *, leads, in_doubt):
        if self.error:
            raise self.error
        return []

    def facts(self, *, leads):
        return (("release", self.release),)

    def conversion(self, own, leaders):
        return "it converts" if leaders and own != leaders else ""

    def confirms_counter(self):
        return self.agrees

    def difference(self, own, leaders, leader):
        return ""

    def before_stop(self):
        pass

    def after_stop(self):
        pass

    def counter(self):
        return Counter(self.next_id, 0)

    def later_id(self, one, other):
        return max(one, other)

    def plan_start(self, given, *, is_unplanned):
        return StartPlan(given)

    def survey(self, loss):
        self.surveys.append(loss.at)
        return Survey((LostJob(7, "alice", "/secret", "", "7", state="RUNNING"),), self.commands)

    def clean_up(self, lost_at):
        self.clean_ups.append(lost_at)
        return self.left_over


def service_report(running):
    return running.member.driver.state.service
