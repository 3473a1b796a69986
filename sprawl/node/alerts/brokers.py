"""Alerts about brokers and the metadata quorum."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.diagnosis import THIS_NODE, WHOLE_CLUSTER, DoctorCheck, Level, Subject
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.runtime.durations import duration_text
from sprawl.cluster.raft.quorum import STALL_SECONDS
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_NO_CONTROLLER_SECONDS: Final = 10.0


@AlertKind(
    "SprawlBrokerLost",
    Level.CRITICAL,
    after=120,
    expr="sum(kafka_controller_kafkacontroller_fencedbrokercount) > 0",
    summary="$value brokers have stopped or cannot reach the controller: start them",
    check=DoctorCheck.BROKERS,
)
def broker_lost(watch: WatchedNode) -> Conditions:
    """A broker has stopped, hangs, or lost its network. Other replicas lead its partitions. See [a node
    died](operations.md#a-node-died)."""
    for broker in watch.cluster.lost():
        cause = f"broker {broker} has stopped, hangs, or cannot reach the controller"
        step = "end its process if it hangs and start it, or remove it for good"
        yield ActiveCondition(Subject.broker(broker), broker, cause, step, f"sprawl-admin broker unregister {broker}")


@AlertKind(
    "SprawlQuorumAtRisk",
    Level.WARNING,
    after=60,
    expr="sprawl_quorum_margin <= 0 and sprawl_quorum_voters > 1",
    summary="the metadata quorum cannot survive the failure of another voter: start the voters that are down",
    check=DoctorCheck.CONTROLLER,
)
def quorum_at_risk(watch: WatchedNode) -> Conditions:
    """If one more voter of the metadata quorum fails, the cluster cannot elect leaders or create topics. Clients can
    still write and read.

    ```sh
    sprawl-admin quorum describe
    ```

    Start the voter that `broker list` shows as fenced, or that lags. After a minute, another node becomes a voter
    in its place, if there is one.
    """
    margin, voters = watch.cluster.margin(), len(watch.services.quorum.voters)
    if margin is not None and margin <= 0 and voters > 1:
        cause = f"metadata quorum of {voters}: {'no voter may fail' if margin == 0 else 'too few voters are up'}"
        yield ActiveCondition(WHOLE_CLUSTER, margin, cause, "start the voters that are down")


@AlertKind(
    "SprawlNoController",
    Level.CRITICAL,
    after=60,
    expr="sum(kafka_controller_kafkacontroller_activecontrollercount) < 1",
    summary="no node is the active controller, so metadata cannot change: start voters until a majority runs",
    check=DoctorCheck.CONTROLLER,
)
def no_controller(watch: WatchedNode) -> Conditions:
    """This node has not reached an active controller for more than a minute.

    - If all nodes have this alert, [a majority of the voters is
      lost](operations.md#a-majority-of-the-voters-is-lost).
    - If only this node has it, its network connection to the other nodes is broken. Other nodes lead its partitions.
      Clients that reach only this node cannot write.
    """
    seconds = watch.services.records.lifecycle.seconds_without_controller
    if seconds is None or seconds <= _NO_CONTROLLER_SECONDS:
        return
    cause = f"this node has reached no controller for {duration_text(seconds)} and learns of no new leaders or topics"
    step = (
        "start voters until a majority runs, or repair the network between them and this node. If they have new "
        "addresses, name these in sprawl.seeds. Only if the disks of most voters are lost for good, use "
        "`sprawl recover-quorum`"
    )
    if len(watch.services.quorum.voters) == 1:
        step = "start the only voter. If it is this node, check its disk or, without one, its object store"
    yield ActiveCondition(THIS_NODE, seconds, cause, step)


@AlertKind(
    "SprawlControllerStalled",
    Level.CRITICAL,
    expr=f"sprawl_quorum_commit_delay_seconds > {STALL_SECONDS}",
    summary="controller $instance has stopped committing metadata changes: check the voters' disks, then restart it",
    check=DoctorCheck.CONTROLLER,
)
def controller_stalled(watch: WatchedNode) -> Conditions:
    """A metadata change has waited for more than ten seconds, so the cluster cannot create topics or replace failed
    leaders. The controller's `/readyz` returns 503. The usual cause is a hung disk on a majority of the voters, which
    `sprawl-admin quorum describe` shows as lag. If the disks are healthy, restart the controller and report a bug."""
    quorum = watch.services.quorum
    if quorum.is_stalled:
        cause = f"controller {quorum.node_id} has not committed a change for {duration_text(quorum.commit_delay)}"
        step = "check the disks of the voters, and restart the controller if they are healthy"
        subject = Subject.broker(quorum.node_id)
        yield ActiveCondition(subject, quorum.commit_delay, cause, step, "sprawl-admin quorum describe")


@AlertKind(
    "SprawlNotStarted",
    Level.CRITICAL,
    after=300,
    expr="sprawl_starting > 0",
    summary="$instance does not finish its start: its page /readyz says what it waits for",
)
def not_started(watch: WatchedNode) -> Conditions:
    """The alert, the node's log and its page `/readyz` say what the starting node waits for, and what to do. After a
    crash, a node with much data may need minutes to read its logs."""
    if watch.start_step:
        yield ActiveCondition(THIS_NODE, 1, f"this node does not serve clients yet: {watch.start_step}")


@AlertKind(
    "SprawlNetworkCut",
    Level.CRITICAL,
    expr="sprawl_broker_cut_off > 0",
    summary="Broker $broker cannot exchange data with other brokers: check firewalls, routes and the MTU",
)
def network_cut(watch: WatchedNode) -> Conditions:
    """Two brokers both reach the controller, but not each other, or large packets between them are lost. One of them
    has given up its leaderships, and partitions may have fewer in-sync replicas. A restart does not help. Check
    firewalls and routes in both directions, and the MTU with `ping -M do -s 1472 OTHER_MACHINE`. The broker returns
    by itself ([rules](inside/replication.md#broken-networks))."""
    cuts = watch.services.network.cuts
    for broker in sorted(cuts.cut_off):
        cause = f"broker {broker} runs, but cannot exchange data with {one_of(cuts.others(broker))}"
        cause += ", so other replicas lead its partitions"
        step = "check firewalls, routes and the MTU between their machines"
        yield ActiveCondition(Subject.broker(broker), broker, cause, step)


@AlertKind(
    "SprawlClockWrong",
    Level.CRITICAL,
    after=30,
    expr="sprawl_clock_in_doubt > 0",
    summary="the clock of $instance differs from those of the other nodes: set it, and let NTP keep it",
    wording="{cause}; {step}{run}",
)
def clock_wrong(watch: WatchedNode) -> Conditions:
    """The node's clock differs from those of most other nodes by more than a minute. Set it, for example with
    `chronyc makestep`, and let NTP keep it. Until then this node deletes no records by age, and other replicas lead
    its partitions. `sprawl_clock_ahead_seconds` is the difference.

    On a single node, the alert means that the clock jumped ahead by more than four days. Set it right within a week:
    after that, the node deletes records by age again. [The rules](inside/storage-design.md#wrong-clocks) cover
    clusters in which half of the clocks are wrong.
    """
    clock = watch.services.runtime.clock
    if not clock.in_doubt or clock.jumped_likely:
        return
    ahead = clock.ahead_ms
    step = "set the clock, and let NTP keep it"
    if ahead is None:
        cause = "the clocks of the nodes differ without a majority, or the others are down"
        cause += ": this node deletes no records by age"
        step = f"start or unregister nodes that are down; {step}"
    elif clock.memory is not None:
        cause = (
            f"this node's clock has jumped {duration_text(ahead / 1000)} ahead. After as long a time, at most a "
            "week, the node believes the clock and deletes records by age"
        )
    else:
        cause = (
            f"this node's clock is {duration_text(abs(ahead) / 1000)} {'ahead' if ahead > 0 else 'behind'}: it "
            "deletes no records by age, and other replicas lead its partitions"
        )
    yield ActiveCondition(THIS_NODE, (ahead or 0) / 1000, cause, step)


@AlertKind("SprawlNodeUnwatched", Level.WARNING, expr=None)
def node_unwatched(watch: WatchedNode) -> Conditions:
    """A node older than version 0.2.0 checks no alerts, because it runs without `--http` and without a webhook.
    Upgrade it, or give it one of them. Only lists of alerts show this one, also for ten seconds after such a node
    starts with `--http`."""
    return ()  # the node that lists alerts raises it for another node


def unwatched_alert(node: int) -> Alert:
    cause = "this node checks no alerts, so a full disk would go unnoticed"
    return node_unwatched.kind.alert(node, ActiveCondition(THIS_NODE, 1, cause, "upgrade it, or start it with --http"))


def one_of(brokers: Sequence[int]) -> str:
    return f"broker {brokers[0]}" if len(brokers) == 1 else f"one of the brokers {', '.join(map(str, brokers))}"


@AlertKind("SprawlSecretChangeUnfinished", Level.WARNING, after=3600)
def secret_change_unfinished(watch: WatchedNode) -> Conditions:
    """For an hour, this node has accepted several cluster secrets, or could not use the file of the secret. The doctor
    names the next [step of the change](how-to/leaked-credential.md#the-clusters-secret)."""
    secret = watch.services.secret
    if secret.problem:
        yield ActiveCondition(THIS_NODE, 1, f"the file of the secret is unusable: {secret.problem}", "correct the file")
    elif secret.is_rotating:
        yield ActiveCondition(THIS_NODE, 1, "the old cluster secret still counts", "follow the doctor's next step")
