"""Alerts about clients and listeners."""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.diagnosis import THIS_NODE, Level, Subject, SubjectType
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.reporting.client_harm import HarmKind
from sprawl.base.runtime.durations import duration_text
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_CERTIFICATE_DAYS: Final = 14


@AlertKind(
    "SprawlCertificateExpiring",
    Level.WARNING,
    after=60,
    expr=f"sprawl_certificate_expiry_seconds < {_CERTIFICATE_DAYS} * 86400",
    summary="the certificate of listener $listener on $instance, or its CA, expires in less than two weeks",
)
def certificate_expiring(watch: WatchedNode) -> Conditions:
    """The certificate of a listener expires in less than two weeks. Clients will then refuse it. Replace the file in
    `ssl.keystore.location`. The node reads it within ten seconds without a restart, and logs the new expiry date
    ([renewal](security.md#certificates)). The alert also fires for an authority (CA) of that certificate, or of
    clients' certificates, and names it: [change the authority](how-to/new-authority.md)."""
    for listener, seconds in watch.certificates().items():
        if (days := seconds / 86_400) < _CERTIFICATE_DAYS:
            state = f"expires in {days:.1f} days" if days > 0 else "has expired: clients refuse it"
            cause = f"certificate of listener {listener} {state}"
            step = "replace its file, without a restart"
            if authority := watch.limiting_authorities().get(listener):
                cause = f"authority {authority} of listener {listener} {state}"
                step = "renew or replace the authority in the key store and the trust store (how-to/new-authority.md)"
            yield ActiveCondition(Subject(SubjectType.LISTENER, listener), days, cause, step)


@AlertKind(
    "SprawlCertificateRefused",
    Level.WARNING,
    after=60,
    expr="sprawl_certificate_refused > 0",
    summary="listener $listener on $instance keeps its certificate, because it cannot use the new one: see `sprawl "
    "status`",
)
def certificate_refused(watch: WatchedNode) -> Conditions:
    """The file of a listener's certificate has changed, but clients would fail with the new one. The node keeps the
    present one. `sprawl status` tells the [reason](security.md#certificates). Correct the file."""
    for listener, problem in watch.refused_certificates().items():
        cause = f"listener {listener} keeps its certificate and refuses the new one: {problem}"
        yield ActiveCondition(Subject(SubjectType.LISTENER, listener), 1, cause)


@AlertKind(
    "SprawlConnectionsFull",
    Level.CRITICAL,
    after=10,
    expr="sprawl_connections_waiting > 0",
    summary="$value clients wait for a connection to $instance: raise max.connections or the limit of open files, or "
    "close connections",
    wording="{cause}; {step}{run}",
)
def connections_full(watch: WatchedNode) -> Conditions:
    """New clients are connected, but get no answer until others disconnect. The alert names the limit:
    `max.connections`, that of one listener, or half of the open files that the system allows. Find the hosts with
    the most connections (`ss -tn`), or raise the limit (`LimitNOFILE` in a systemd unit, `--ulimit nofile` of a
    container)."""
    if cause := watch.services.listeners.admission.full:
        yield ActiveCondition(THIS_NODE, 1, cause, "raise it, or close connections")


@AlertKind(
    "SprawlClientThrottled",
    Level.WARNING,
    after=300,
    expr="rate(sprawl_quota_throttle_seconds_total[5m]) > 0.05",
    summary="client $client_id of user $user is over its quota $quota on $instance: raise the quota, or let the client"
    " use less",
)
def client_throttled(watch: WatchedNode) -> Conditions:
    """A client has been over its quota for five minutes, so the node makes it wait. If the client needs more, raise
    its quota:

    ```sh
    sprawl-admin quota alter --user shop --set producer_byte_rate=2000000
    ```

    Otherwise, let the client send or read less, for example with compression.
    """
    for client, seconds in watch.quotas.throttled.items():
        cause = f"{client} is used up for {duration_text(seconds)}, and the client waits"
        yield ActiveCondition(Subject(SubjectType.CLIENT, client), seconds, cause, "raise it, or use less")


@AlertKind(
    "SprawlProducerRefused",
    Level.WARNING,
    expr='sprawl_harmful_clients{harm="refused"} > 0',
    summary="$instance keeps refusing a producer or its records: sprawl-admin alert list names the client",
    wording="{cause}; {step}{run}",
)
def producer_refused(watch: WatchedNode) -> Conditions:
    """A topic keeps refusing the records of a client, or a coordinator its transactions, and a retry does not help.
    For example, two producers with one `transactional.id` fence each other again and again; one restart raises no
    alert. The alert names the client, the error and the setting. The records are lost unless the application keeps
    them."""
    return watch.harm[HarmKind.REFUSED]


@AlertKind(
    "SprawlProducerChurn",
    Level.WARNING,
    expr='sprawl_harmful_clients{harm="producers"} > 0',
    summary="a client of $instance makes new producers all the time: sprawl-admin alert list names the client",
    wording="{cause}; {step}{run}",
)
def producer_churn(watch: WatchedNode) -> Conditions:
    """A user on one host has made 600 new producers in five minutes, probably one for each record. Let the
    application keep one producer. Meanwhile each partition forgets all but 1,000 of these producers after ten
    minutes of silence. It never remembers more than 20,000 producers, and would store a repeated batch of a
    forgotten one twice."""
    return watch.harm[HarmKind.PRODUCERS]


@AlertKind(
    "SprawlConnectionChurn",
    Level.WARNING,
    expr='sprawl_harmful_clients{harm="connections"} > 0',
    summary="a client of $instance connects anew all the time: sprawl-admin alert list names the client",
    wording="{cause}; {step}{run}",
)
def connection_churn(watch: WatchedNode) -> Conditions:
    """A user on one host has opened and closed 600 connections in five minutes. Let the application keep its client."""
    return watch.harm[HarmKind.CONNECTIONS]


@AlertKind(
    "SprawlClientCertificateExpiring",
    Level.WARNING,
    expr='sprawl_harmful_clients{harm="certificate"} > 0',
    summary="the certificate of a client of $instance expires soon: sprawl-admin alert list names the client",
    wording="{cause}; {step}{run}",
)
def client_certificate_expiring(watch: WatchedNode) -> Conditions:
    """The certificate of a client expires within 14 days, and is in the last fifth of its life. Renew it. The alert
    ends when the client connects with the new one, or a day after it was last seen."""
    return watch.harm[HarmKind.CERTIFICATE]
