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
    headline="Certificate of listener {name} is expiring",
    local=True,
    after=60,
    expr=f"sprawl_certificate_expiry_seconds < {_CERTIFICATE_DAYS} * 86400",
    summary="The certificate of listener $listener on $instance, or its CA, expires in less than two weeks.",
)
def certificate_expiring(watch: WatchedNode) -> Conditions:
    """A listener's certificate expires in less than two weeks, after which clients reject it. Replace the file at
    `ssl.keystore.location`. The broker loads the new file within ten seconds without a restart, and logs the new expiry
    date ([renewal](security.md#certificates)). The alert also fires if the CA of that certificate, or of client
    certificates, is expiring. In that case, [replace the CA](how-to/rotation.md#the-certificate-authority)."""
    for listener, seconds in watch.certificates().items():
        if (days := seconds / 86_400) < _CERTIFICATE_DAYS:
            state = f"expires in {days:.1f} days" if days > 0 else "has expired, so clients reject it"
            cause = f"the certificate of listener {listener} {state}"
            step = "replace the file; no restart is needed"
            if authority := watch.earliest_expiring_cas().get(listener):
                cause = f"the CA {authority} of listener {listener} {state}"
                step = "renew or replace the CA in the key store and the trust store (how-to/rotation.md)"
            yield ActiveCondition(Subject(SubjectType.LISTENER, listener), days, cause, step)


@AlertKind(
    "SprawlCertificateRefused",
    Level.WARNING,
    headline="New certificate of listener {name} was rejected",
    local=True,
    after=60,
    expr="sprawl_certificate_refused > 0",
    summary="Listener $listener on $instance cannot use its new certificate, and keeps the old one. See `sprawl "
    "status`.",
)
def certificate_refused(watch: WatchedNode) -> Conditions:
    """A listener's certificate file has changed, but clients would fail with the new certificate, so the broker
    keeps the current one. `sprawl status` shows the [reason](security.md#certificates). Correct the file."""
    for listener, problem in watch.refused_certificates().items():
        cause = f"listener {listener} keeps its current certificate: {problem}"
        yield ActiveCondition(Subject(SubjectType.LISTENER, listener), 1, cause, "correct the file")


@AlertKind(
    "SprawlConnectionsFull",
    Level.CRITICAL,
    headline="Connection limit is reached",
    after=10,
    expr="sprawl_connections_waiting > 0",
    summary="$value clients are waiting for a connection to $instance. Raise max.connections or the open file "
    "limit, or close connections.",
)
def connections_full(watch: WatchedNode) -> Conditions:
    """New clients can connect, but get no response until others disconnect. The alert states which limit applies:
    `max.connections`, a listener's limit, or half of the open file limit. Find the hosts with the most connections
    (`ss -tn`), or raise the limit (`LimitNOFILE` in a systemd unit, `--ulimit nofile` for a container)."""
    if cause := watch.services.listeners.admission.full:
        yield ActiveCondition(THIS_NODE, 1, cause, "raise the limit, or close connections")


@AlertKind(
    "SprawlClientThrottled",
    Level.WARNING,
    headline="A client is throttled",
    local=True,
    after=300,
    expr="rate(sprawl_quota_throttle_seconds_total[5m]) > 0.05",
    summary="Client $client_id of user $user exceeds its $quota quota on $instance. Raise the quota, or reduce the "
    "client's traffic.",
)
def client_throttled(watch: WatchedNode) -> Conditions:
    """A client has exceeded its quota for five minutes, so the broker throttles it. If the client needs more
    throughput, raise the quota:

    ```sh
    sprawl-admin quota alter --user shop --set producer_byte_rate=2000000
    ```

    Otherwise, reduce its traffic, for example with compression.
    """
    for client, seconds in watch.quotas.throttled.items():
        cause = f"exceeded for {duration_text(seconds)}: {client}"
        step = "raise the quota, or reduce the client's traffic"
        yield ActiveCondition(Subject(SubjectType.CLIENT, client), seconds, cause, step, "sprawl-admin quota list")


@AlertKind(
    "SprawlProducerRefused",
    Level.WARNING,
    headline="Producer {name} keeps being rejected",
    expr='sprawl_harmful_clients{harm="refused"} > 0',
    summary="$instance keeps rejecting a producer or its records. sprawl-admin alert list shows the client.",
)
def producer_refused(watch: WatchedNode) -> Conditions:
    """A topic keeps rejecting a client's records, or a coordinator keeps rejecting its transactions, with an error
    that is not retriable. For example, two producers with the same `transactional.id` fence each other repeatedly; a
    single restart does not trigger the alert. The alert shows the client, the error and the relevant setting. The
    records are lost unless the application keeps them."""
    return watch.harm[HarmKind.REFUSED]


@AlertKind(
    "SprawlProducerChurn",
    Level.WARNING,
    headline="Client {name} keeps creating producers",
    expr='sprawl_harmful_clients{harm="producers"} > 0',
    summary="A client of $instance keeps creating producers. sprawl-admin alert list shows the client.",
)
def producer_churn(watch: WatchedNode) -> Conditions:
    """A user on one host has created 600 producers in five minutes, probably one per record. Change the application
    to reuse one producer.

    A partition accepts about 20,000 producers within five minutes, because it must recognize their retries. Further
    ones get `NOT_ENOUGH_REPLICAS`, and retry."""
    return watch.harm[HarmKind.PRODUCERS]


@AlertKind(
    "SprawlConnectionChurn",
    Level.WARNING,
    headline="Client {name} keeps reconnecting",
    expr='sprawl_harmful_clients{harm="connections"} > 0',
    summary="A client of $instance keeps reconnecting. sprawl-admin alert list shows the client.",
)
def connection_churn(watch: WatchedNode) -> Conditions:
    """A user on one host has opened and closed 600 connections in five minutes. Change the application to reuse its
    client."""
    return watch.harm[HarmKind.CONNECTIONS]


@AlertKind(
    "SprawlClientCertificateExpiring",
    Level.WARNING,
    headline="Client certificate of {name} is expiring",
    expr='sprawl_harmful_clients{harm="certificate"} > 0',
    summary="The certificate of a client of $instance expires soon. sprawl-admin alert list shows the client.",
)
def client_certificate_expiring(watch: WatchedNode) -> Conditions:
    """A client's certificate expires within 14 days, and is in the last fifth of its lifetime. Renew it. The alert
    ends when the client connects with the new certificate, or a day after the client was last seen."""
    return watch.harm[HarmKind.CERTIFICATE]
