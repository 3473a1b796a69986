"""The broker settings that have an effect, with Kafka's names or the prefix `sprawl.`, including topic defaults.

`BrokerConfig` parses the text that `sprawl.base.config.loading` collects, and raises a `ConfigError` with the key of an
invalid value. Kafka's settings that have no effect are in `sprawl.base.config.ignored_settings`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from functools import cached_property
from typing import Any, Final

from sprawl import __version__
from sprawl.base.config.access import AUTHORIZER, AccessConfig, ListenerLogins, SaslConfig, logins_on
from sprawl.base.config.balance import BalanceConfig, ForecastConfig
from sprawl.base.config.cluster import ClusterConfig
from sprawl.base.config.consumer_groups import ConsumerGroupConfig
from sprawl.base.config.definitions import (
    BOOLEAN,
    INT,
    LIST,
    LONG,
    MIB,
    SHORT,
    STRING,
    UNSET_OR_POSITIVE,
    ConfigError,
    Definition,
    InvalidValueError,
    at_least,
    attribute,
    definitions_of,
    one_of,
    setting,
)
from sprawl.base.config.http_settings import ADDRESS_RANGES, PATH_PREFIX, HttpConfig
from sprawl.base.config.identity import SECRET_FILE
from sprawl.base.config.listeners import (
    BY_DEFAULT,
    CONNECTION_LIMITS,
    HTTP,
    HTTP_LISTENER,
    REGISTRY_LISTENER,
    HttpAddress,
    ListenerEndpoint,
    Seed,
    endpoints_of,
    http_address,
    is_loopback,
    lack_of,
    name_of,
    seeds_of,
    settings_of_listener,
)
from sprawl.base.config.log_settings import CleanerConfig
from sprawl.base.config.openid import OpenIdConfig, OpenIdRules, openid_rules
from sprawl.base.config.quotas import ListenerLimits, QuotaConfig
from sprawl.base.config.share_groups import ShareGroupConfig
from sprawl.base.config.streams_groups import StreamsGroupConfig
from sprawl.base.config.tables import TableConfig
from sprawl.base.config.telemetry import TelemetryConfig
from sprawl.base.config.tiers import WITHOUT_VOLUME, DisklessConfig, TierConfig
from sprawl.base.config.tls import REQUIRED, TlsConfig
from sprawl.base.config.topics import MIN_IN_SYNC, TopicDefaults
from sprawl.base.config.transactions import TransactionConfig


class Routing(Enum):
    """Addresses that clients get."""

    DIRECT = "direct"
    """The addresses of the leaders, as in Kafka."""
    ANY = "any"
    """The address of the node that the client has reached, so that one address serves a whole cluster."""


@dataclass(frozen=True, kw_only=True)
class BrokerConfig(
    HttpConfig,
    OpenIdConfig,
    ClusterConfig,
    TierConfig,
    TableConfig,
    DisklessConfig,
    CleanerConfig,
    ForecastConfig,
    BalanceConfig,
    TlsConfig,
    SaslConfig,
    QuotaConfig,
    TelemetryConfig,
    TransactionConfig,
    AccessConfig,
    ConsumerGroupConfig,
    ShareGroupConfig,
    StreamsGroupConfig,
    TopicDefaults,
):
    # Identity and addresses
    node_id: int = setting(INT, 1, "ID of this broker, which must be unique in the cluster.", at_least(0))
    broker_id: int = setting(INT, -1, "Older name of `node.id`. Applies only if `node.id` is not set.", at_least(-1))
    broker_rack: str | None = setting(STRING, None, "Rack or availability zone of this broker.")
    log_dirs: tuple[str, ...] | None = setting(LIST, None, "Data directory. Each broker has exactly one.")
    log_dir: tuple[str, ...] = setting(LIST, ("data",), "Data directory to use if `log.dirs` is not set.")
    listeners: tuple[str, ...] = setting(
        LIST, ("PLAINTEXT://127.0.0.1:9092",), "Addresses to listen on: `NAME://host:port`, separated by commas."
    )
    advertised_listeners: tuple[str, ...] | None = setting(
        LIST,
        None,
        "Addresses that the broker advertises to clients, as `NAME://host:port` for each listener. Defaults to the "
        "addresses in `listeners`.",
    )
    listener_security_protocol_map: str = setting(
        STRING,
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "Security protocol of each listener, as `NAME:PROTOCOL` pairs separated by commas.",
    )
    inter_broker_listener_name: str | None = setting(
        STRING, None, "Listener that other brokers connect to. Defaults to the first of `listeners`."
    )
    controller_listener_names: tuple[str, ...] = setting(
        LIST,
        (),
        "Names of those `listeners` that serve only Kafka's controller APIs, for tools that use "
        "`--bootstrap-controller`.",
    )
    sprawl_version: str = setting(
        STRING,
        __version__,
        "Sprawl version of this broker, as shown by `sprawl-admin broker list`. Read-only.",
        one_of(__version__),
    )
    sprawl_start_command: str = setting(
        STRING,
        "",
        "Command that restarts this broker, such as `systemctl start sprawl`. The doctor and the console show it "
        "while the broker is offline. Defaults to the command that started the broker.",
    )
    sprawl_insecure: bool = setting(
        BOOLEAN, False, "Allows other hosts to use listeners that lack encryption or authentication."
    )
    sprawl_routing: Routing = setting(
        STRING,
        Routing.DIRECT,
        "How clients reach partitions. With `direct`, clients connect to the partition leaders. With `any`, they "
        "stay on their bootstrap address, and every broker serves all requests. Override this setting for one "
        "listener with `listener.name.NAME.sprawl.routing`.",
        enum=Routing,
    )
    sprawl_trusted_proxies: tuple[str, ...] = setting(
        LIST,
        (),
        "IP addresses or ranges of load balancers that pass on client addresses with the PROXY protocol, version 1 "
        "or 2. Connections from these load balancers must send the PROXY header, and all others must not. Override "
        "this setting for one listener with `listener.name.NAME.sprawl.trusted.proxies`.",
        ADDRESS_RANGES,
    )
    sprawl_host: str = setting(
        STRING,
        "",
        "Name of this broker's host as a failure domain: the replicas of a partition are placed on different hosts. "
        "Defaults to the system's hostname.",
    )
    sprawl_peer_host: str = setting(
        STRING,
        "",
        "Hostname or IP address at which other brokers reach this one. Defaults to the host of the first listener. "
        "For a listener on `0.0.0.0`, it defaults to the advertised host (or to `sprawl.host` with "
        "`sprawl.routing=any`).",
    )
    sprawl_node_id_step: int = setting(
        INT,
        1,
        "Increment between the IDs of the brokers that `--nodes` starts on this host, beginning at `node.id`.",
        at_least(1),
    )
    sprawl_follow: tuple[str, ...] = setting(
        LIST,
        (),
        "Bootstrap servers of another Kafka cluster. The first startup creates the link `source`, which mirrors all "
        "of that cluster's topics. Ignored on later startups.",
    )
    sprawl_follow_config: str = setting(
        STRING,
        "",
        "Kafka client properties file with the bootstrap servers and the TLS and SASL settings for `sprawl.follow`.",
    )
    sprawl_seeds: tuple[str, ...] = setting(
        LIST, (), "Kafka addresses (`host:port`) of other brokers, which this broker contacts to join their cluster."
    )
    sprawl_expected_nodes: int = setting(
        INT,
        1,
        "Number of brokers that must have joined the cluster before this broker becomes ready on its first startup.",
        at_least(1),
    )
    sprawl_cluster_secret_file: str = setting(
        STRING,
        "",
        "File with the shared secret that brokers use to authenticate each other. Defaults to `cluster.secret` in "
        "the data directory.",
    )
    sprawl_log_level: str = setting(
        STRING,
        "info",
        "Minimum severity of the messages that the broker logs.",
        one_of("debug", "info", "warning", "error"),
    )
    sprawl_shutdown_timeout_ms: int = setting(
        INT,
        5000,
        "Maximum time, in ms, that a stopping broker spends on handing over its partitions and completing requests. "
        "Forwarding for producers that cannot retry adds up to 8 s.",
        at_least(0),
    )

    # Connections and requests
    socket_request_max_bytes: int = setting(INT, 100 * MIB, "Maximum size of a request in bytes.", at_least(1))
    socket_listen_backlog_size: int = setting(
        INT, 50, "Maximum number of connections that can wait to be accepted.", at_least(1)
    )
    sprawl_produce_pacing_enable: bool = setting(
        BOOLEAN,
        True,
        "Throttles producers that send small batches while the broker has a persistent request backlog, so that they "
        "build larger batches.",
        dynamic=True,
    )
    sprawl_produce_forwarding_ms: int = setting(
        INT,
        330_000,
        "Time, in ms, for which a broker that has handed over a partition forwards the batches of producers that "
        "cannot retry safely. It should exceed their `metadata.max.age.ms`. 0 turns forwarding off.",
        at_least(0),
        dynamic=True,
    )
    sprawl_produce_window_enable: bool = setting(
        BOOLEAN,
        True,
        "Limits the unacknowledged bytes of bulk producers while low-throughput producers are active, so that an "
        "import does not delay them.",
        dynamic=True,
    )
    connections_max_idle_ms: int = setting(
        LONG,
        600_000,
        "Time without a request, in ms, after which the broker closes a connection. A negative value disables the "
        "timeout.",
    )
    max_connections: int = setting(
        INT,
        2**31 - 1,
        "Maximum number of connections to the broker, capped at half of the open file limit. Further connections "
        "wait. Limit one listener with `listener.name.NAME.max.connections`.",
        at_least(0),
        dynamic=True,
    )
    max_connections_per_ip: int = setting(
        INT,
        2**31 - 1,
        "Maximum number of connections from one IP address. 0 rejects all addresses except those in "
        "`max.connections.per.ip.overrides`.",
        at_least(0),
        dynamic=True,
    )
    queued_max_requests: int = setting(
        INT,
        500,
        "Maximum number of in-flight requests per connection. At the limit, the broker stops reading from the "
        "connection until it has sent responses.",
        at_least(1),
    )
    queued_max_request_bytes: int = setting(
        LONG,
        -1,
        "Total size, in bytes, of the requests in memory at which the broker stops reading new ones. -1 uses a "
        "quarter of `sprawl.memory.bytes`, but at least `socket.request.max.bytes`.",
        UNSET_OR_POSITIVE,
    )
    sprawl_request_read_timeout_ms: int = setting(
        INT,
        30_000,
        "Time, in ms, after which the broker disconnects a client that stalls while sending a request or reading a "
        "response. Applies only if the client holds buffer memory that other clients are waiting for.",
        at_least(1),
    )
    fetch_max_bytes: int = setting(
        INT, 55 * MIB, "Maximum size of a fetch response in bytes, even if the client requests more.", at_least(1024)
    )
    max_incremental_fetch_session_cache_slots: int = setting(
        INT, 1000, "Maximum number of fetch sessions on the broker.", at_least(0)
    )
    max_request_partition_size_limit: int = setting(
        INT, 2000, "Maximum number of partitions in a DescribeTopicPartitions response.", at_least(1)
    )

    # Topics
    auto_create_topics_enable: bool = setting(
        BOOLEAN, False, "Creates a topic automatically when a client first requests it. Kafka's default is true."
    )
    delete_topic_enable: bool = setting(BOOLEAN, True, "Allows topics to be deleted.")
    sprawl_deleted_topic_retention_ms: int = setting(
        LONG,
        86_400_000,
        "How long `topic undelete` can restore a deleted topic, in ms, unless a disk fills up first. 0 deletes the "
        "records immediately.",
        at_least(0),
        dynamic=True,
    )
    num_partitions: int = setting(
        INT, 1, "Partition count of a new topic whose request does not specify one.", at_least(1)
    )
    default_replication_factor: int = setting(
        INT,
        1,
        "Replication factor of a new topic whose request does not specify one. If not set, such topics get one "
        "replica per host, up to 3, and gain replicas when hosts join later. -1 requires every request to specify a "
        "replication factor.",
        at_least(-1),
    )
    sprawl_topic_replicas_min: int = setting(
        INT,
        1,
        "Minimum replication factor of a new topic. Internal topics, diskless topics and mirrors are exempt.",
        at_least(1),
        dynamic=True,
    )
    sprawl_topic_partitions_max: int = setting(
        INT,
        2**31 - 1,
        "Maximum number of partitions per topic. Internal topics and mirrors are exempt.",
        at_least(1),
        dynamic=True,
    )

    # Storage
    sprawl_memory_bytes: int = setting(
        LONG,
        64 * MIB,
        "Memory, in bytes, in which the broker keeps the most recent records. All partitions share it.",
        at_least(MIB),
    )
    sprawl_disk_reserve_bytes: int = setting(
        LONG,
        16 * MIB,
        "Free disk space, in bytes, that the broker requires before it accepts writes again after a full disk.",
        at_least(0),
    )
    log_retention_check_interval_ms: int = setting(
        LONG, 300_000, "Interval, in ms, between checks for segments that have exceeded their retention.", at_least(1)
    )
    metadata_log_segment_bytes: int = setting(
        INT, 1024 * MIB, "Segment size of the metadata log in bytes.", at_least(8 * MIB)
    )
    metadata_log_max_record_bytes_between_snapshots: int = setting(
        LONG, 20 * MIB, "Bytes of new metadata records after which the broker writes a metadata snapshot.", at_least(1)
    )
    metadata_log_max_snapshot_interval_ms: int = setting(
        LONG, 3_600_000, "Maximum interval between metadata snapshots, in ms. 0 means no limit.", at_least(0)
    )
    producer_id_expiration_ms: int = setting(
        INT,
        86_400_000,
        "Time without writes, in ms, after which a partition discards a producer's state.",
        at_least(1),
        dynamic=True,
    )

    # Groups
    group_initial_rebalance_delay_ms: int = setting(
        INT, 3000, "How long an empty classic group waits for more members before its first rebalance, in ms."
    )
    group_min_session_timeout_ms: int = setting(
        INT, 6000, "Minimum session timeout, in ms, that a member of a classic group may request."
    )
    group_max_session_timeout_ms: int = setting(
        INT, 1_800_000, "Maximum session timeout, in ms, that a member of a classic group may request."
    )
    group_max_size: int = setting(INT, 2**31 - 1, "Maximum number of members in a classic group.", at_least(1))
    offset_metadata_max_bytes: int = setting(
        INT, 4096, "Maximum size, in bytes, of the metadata string in an offset commit."
    )
    offsets_commit_timeout_ms: int = setting(
        INT, 5000, "Maximum time, in ms, that an offset commit waits for replication.", at_least(1)
    )
    offsets_retention_minutes: int = setting(
        INT, 10_080, "How long the committed offsets of an empty group are kept, in minutes.", at_least(1)
    )
    offsets_retention_check_interval_ms: int = setting(
        LONG, 600_000, "Interval, in ms, between checks for expired offsets.", at_least(1)
    )
    offsets_topic_num_partitions: int = setting(
        INT,
        50,
        "Number of partitions of `__consumer_offsets`. It cannot change after the topic is created.",
        at_least(1),
    )
    offsets_topic_replication_factor: int = setting(
        SHORT, 3, "Replication factor of `__consumer_offsets`, capped at the number of brokers.", at_least(1)
    )
    offsets_topic_segment_bytes: int = setting(
        INT, 100 * MIB, "Segment size of `__consumer_offsets` in bytes.", at_least(MIB)
    )

    given: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)
    """Every key that was set, known or not, as text."""
    sources: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)
    """Human-readable source of each setting."""

    @classmethod
    def of(cls, given: Mapping[str, str], sources: Mapping[str, str] | None = None) -> BrokerConfig:
        """Parses and validates settings.

        Unknown keys are kept in `given`, and otherwise ignored. Values are trimmed, as in Kafka. Raises `ConfigError`.
        """
        given = {key: text.strip() for key, text in given.items()}
        if given.get("sprawl.diskless.node", "").lower() == "true":
            given = {**WITHOUT_VOLUME, **given}
        config = cls(**_parsed(given, sources or {}), given=given, sources=dict(sources or {}))
        if config.confluent_schema_registry_url and "sprawl.schema.registry.url" not in given:
            return cls.of({**given, "sprawl.schema.registry.url": config.confluent_schema_registry_url}, sources)
        config.check()
        return config

    def with_dynamic(self, changes: Mapping[str, str]) -> BrokerConfig:
        """Returns these settings with changes made while running (IncrementalAlterConfigs on a broker)."""
        merged = {**self.given, **changes}
        return BrokerConfig.of(merged, {**self.sources, **dict.fromkeys(changes, "the cluster's metadata")})

    def for_listener(self, name: str) -> BrokerConfig:
        """Returns the effective settings of one listener, or of one of its SASL mechanisms (`LISTENER.MECHANISM`).

        Raises `ConfigError`.
        """
        own = settings_of_listener(self.given, name)
        sources = {key: self.sources.get(f"listener.name.{name.lower()}.{key}", "") for key in own}
        return replace(
            self,
            **_parsed(own, sources, f"listener.name.{name.lower()}."),
            given={**self.given, **own},
            sources={**self.sources, **sources},
        )

    def asks_for_certificate(self, endpoint: ListenerEndpoint) -> str:
        """Returns a listener's effective `ssl.client.auth`. SASL_SSL uses only the listener-prefixed setting."""
        if not endpoint.encrypted:
            return "none"
        if not endpoint.uses_sasl:
            return self.for_listener(endpoint.name).ssl_client_auth
        return settings_of_listener(self.given, endpoint.name).get("ssl.client.auth", "none")

    def knows_clients_of(self, endpoint: ListenerEndpoint) -> bool:
        """Returns True if every client of a listener has to log in, by SASL or by its certificate."""
        return endpoint.uses_sasl or self.asks_for_certificate(endpoint) == REQUIRED

    def check(self) -> None:
        """Checks that the settings are consistent. Raises `ConfigError`."""
        if self.log_dirs == ():
            raise self._error("log.dirs", "is empty: specify a directory, or remove the setting.")
        if len(self.log_dirs or self.log_dir) != 1:
            raise self._error("log.dirs", "a broker has exactly one data directory; start one broker per disk.")
        if self.group_min_session_timeout_ms > self.group_max_session_timeout_ms:
            raise self._error(
                "group.min.session.timeout.ms",
                f"must not be above group.max.session.timeout.ms ({self.group_max_session_timeout_ms}).",
            )
        if self.log_cleaner_min_compaction_lag_ms > self.log_cleaner_max_compaction_lag_ms:
            raise self._error(
                "log.cleaner.min.compaction.lag.ms",
                f"must not be above log.cleaner.max.compaction.lag.ms ({self.log_cleaner_max_compaction_lag_ms}).",
            )
        if self.sprawl_diskless_node and (not self.sprawl_tier_url or self.sprawl_seeds):
            raise self._error(
                "sprawl.diskless.node",
                "requires a single-broker cluster, with sprawl.tier.url and without sprawl.seeds. In a larger "
                "cluster, each broker needs a persistent data directory, but topics can still be diskless "
                "(diskless.enable).",
            )
        if self.diskless_storage_system_enable and not self.remote_log_storage_system_enable:
            raise self._error(
                "diskless.storage.system.enable",
                "needs the cloud tier: set remote.log.storage.system.enable=true and sprawl.tier.url, too.",
            )
        if self.sprawl_masked_fields and not self.has_authorizer:
            raise self._error(
                "sprawl.masked.fields",
                "would hide nothing, because without an authorizer every user may alter every topic: set "
                "authorizer.class.name, or remove the setting.",
            )
        for problem in (self.consumer_group_problem(), self.share_group_problem(), self.streams_group_problem()):
            if problem is not None:
                raise self._error(*problem)
        _ = self.endpoints, self.logins, self.http_listeners, self.seeds, self.listener_limits, self.any_node_listeners
        if self.openid is not None and not PATH_PREFIX.test(self.redirect_prefix):
            raise self._error("sprawl.openid.redirect.url", f"only {PATH_PREFIX.words} may precede /v1/.")
        if self.openid is not None and not self.has_authorizer:
            raise self._error(
                "sprawl.openid.issuer",
                "single sign-on needs an authorizer, or everyone who logs in has full access. Set "
                "authorizer.class.name=StandardAuthorizer and super.users on all brokers.",
            )

    def _error(self, name: str, problem: str) -> ConfigError:
        return ConfigError(name, self.given.get(name), problem, self.sources.get(name, ""))

    @property
    def id(self) -> int:
        """The broker's ID: `node.id`, or `broker.id` if only that is set."""
        if "node.id" not in self.given and self.broker_id >= 0:
            return self.broker_id
        return self.node_id

    @property
    def id_given(self) -> bool:
        return "node.id" in self.given or self.broker_id >= 0

    @property
    def names_replicas(self) -> bool:
        """False if the replication factor of new topics follows the number of hosts."""
        return "default.replication.factor" in self.given

    @property
    def has_explicit_min_isr(self) -> bool:
        return MIN_IN_SYNC in self.given

    @property
    def data_dir(self) -> str:
        return (self.log_dirs or self.log_dir)[0]

    @cached_property
    def endpoints(self) -> tuple[ListenerEndpoint, ...]:
        """The Kafka listeners, without those of controllers. Raises `ConfigError`."""
        return endpoints_of(
            self.listeners,
            self.advertised_listeners,
            self.listener_security_protocol_map,
            self.controller_listener_names,
            insecure=self.sprawl_insecure,
            knows_clients=self.knows_clients_of,
            between_nodes=self.inter_broker_listener_name or "",
            sources=self.sources,
        )

    @property
    def controller_endpoints(self) -> tuple[ListenerEndpoint, ...]:
        """The listeners for clients with `bootstrap.controllers`."""
        return tuple(listener for listener in self.controller_listeners if isinstance(listener, ListenerEndpoint))

    @cached_property
    def controller_listeners(self) -> tuple[ListenerEndpoint | ConfigError, ...]:
        """The controller listeners. An unusable one is replaced by its error, because the broker can run without it."""
        names = {name.upper() for name in self.controller_listener_names}
        return tuple(self._controller_listener(listener) for listener in self.listeners if name_of(listener) in names)

    def _controller_listener(self, text: str) -> ListenerEndpoint | ConfigError:
        name, protocols = name_of(text), self.listener_security_protocol_map
        if "listener.security.protocol.map" not in self.given and all(
            one.protocol == "PLAINTEXT" for one in self.endpoints
        ):
            protocols = f"{name}:PLAINTEXT,{protocols}"  # as in Kafka
        try:
            (found,) = endpoints_of(
                [text],
                [listener for listener in self.advertised_listeners or () if name_of(listener) == name],
                protocols,
                insecure=self.sprawl_insecure,
                knows_clients=self.knows_clients_of,
                sources=self.sources,
            )
            if found.uses_sasl:
                self._logins_on(found)
            if all(map(self.knows_clients_of, self.endpoints)) and not self.knows_clients_of(found):
                source = self.sources.get("listeners", "")
                raise ConfigError(
                    "listeners", text, "does not require authentication, but the client listeners do.", source
                )
            self._limits_on(found)
        except ConfigError as problem:
            return problem
        return found

    @property
    def all_endpoints(self) -> tuple[ListenerEndpoint, ...]:
        return *self.endpoints, *self.controller_endpoints

    @cached_property
    def logins(self) -> Mapping[str, ListenerLogins]:
        """Returns the login settings of each SASL listener, by its name. Raises `ConfigError`."""
        return {endpoint.name: self._logins_on(endpoint) for endpoint in self.all_endpoints if endpoint.uses_sasl}

    @cached_property
    def openid(self) -> OpenIdRules | None:
        """Returns the rules for logins with an identity provider; None: there is none. Raises `ConfigError`."""
        known = (login.bearer for login in self.logins.values() if login.bearer is not None)
        return openid_rules(self, self, known, insecure=self.sprawl_insecure)

    def _logins_on(self, endpoint: ListenerEndpoint) -> ListenerLogins:
        own = self.for_listener(endpoint.name)

        def name_of(key: str) -> str:
            prefix = f"listener.name.{endpoint.name.lower()}."
            return next((name for name in (f"{prefix}plain.{key}", f"{prefix}{key}") if name in self.given), key)

        return logins_on(
            endpoint,
            own,
            lambda mechanism: own.for_listener(f"{endpoint.name}.{mechanism}"),
            name_of,
            insecure=self.sprawl_insecure,
        )

    @cached_property
    def any_node_listeners(self) -> frozenset[str]:
        """Returns the names of the listeners with `sprawl.routing=any`. Raises `ConfigError`."""
        names = (endpoint.name for endpoint in self.all_endpoints)
        return frozenset(name for name in names if self.for_listener(name).sprawl_routing is Routing.ANY)

    @cached_property
    def listener_limits(self) -> Mapping[str, ListenerLimits]:
        """Returns the limits of each listener that has its own, by its name. Raises `ConfigError`."""
        found = {endpoint.name: self._limits_on(endpoint) for endpoint in self.all_endpoints}
        return {name: limits for name, limits in found.items() if limits is not None}

    def _limits_on(self, endpoint: ListenerEndpoint) -> ListenerLimits | None:
        prefix = f"listener.name.{endpoint.name.lower()}."
        own = {key: self.given[prefix + key] for key in CONNECTION_LIMITS if prefix + key in self.given}
        sources = {key: self.sources.get(prefix + key, "") for key in own}
        return ListenerLimits(**_parsed(own, sources, prefix)) if own else None

    @cached_property
    def http(self) -> HttpAddress | None:
        """Address for status and metrics; None if there is none. Raises `ConfigError`."""
        return http_address(
            self.sprawl_http_listener,
            insecure=self.sprawl_insecure or bool(self.sprawl_http_trusted_proxies),
            source=self.sources.get(HTTP_LISTENER, ""),
        )

    @property
    def http_is_optional(self) -> bool:
        return self.sources.get(HTTP_LISTENER) == BY_DEFAULT

    def without_http(self) -> BrokerConfig:
        """Returns a copy that neither binds nor advertises an HTTP address, because another program may own it."""
        return self.changed(sprawl_http_listener="", given={**self.given, HTTP_LISTENER: ""})

    @cached_property
    def registry_http(self) -> HttpAddress | None:
        """Address for the schema registry alone; None if there is none. Raises `ConfigError`."""
        return http_address(
            self.sprawl_schema_registry_listener,
            setting=REGISTRY_LISTENER,
            insecure=self.sprawl_insecure or bool(self.sprawl_http_trusted_proxies),
            source=self.sources.get(REGISTRY_LISTENER, ""),
        )

    @property
    def http_listeners(self) -> tuple[HttpAddress, ...]:
        return tuple(each for each in (self.http, self.registry_http) if each is not None)

    @property
    def is_local_only(self) -> bool:
        """True if no other host can reach a Kafka or HTTP listener."""
        hosts = [endpoint.host for endpoint in self.all_endpoints] + [http.host for http in self.http_listeners]
        return all(map(is_loopback, hosts))

    def require_authorizer(self) -> None:
        """Rejects a missing authorizer setting in a cluster that has ACLs. Raises `ConfigError`.

        A broker with only local, anonymous clients needs none, so that a restore or a link can be tried without one.
        """
        if AUTHORIZER not in self.given and (self.http_needs_login or not self.is_local_only):
            raise self._error(
                AUTHORIZER,
                "is not set, so every client could bypass the cluster's ACLs. Set it to StandardAuthorizer, with "
                "super.users. To give all clients full access, set it to an empty value.",
            )

    @property
    def exposed(self) -> tuple[str, ...]:
        """Returns the unprotected listeners that other hosts can reach, each with the protection that it lacks."""
        reached = [endpoint for endpoint in self.all_endpoints if not is_loopback(endpoint.host)]
        found = {each.name: lack_of(each, self.knows_clients_of(each)) for each in reached}
        for http in self.http_listeners:
            encrypted = http.encrypted or (bool(self.sprawl_http_trusted_proxies) and not self.sprawl_insecure)
            needs_login = self.http_needs_login if http is self.http else self.registry_needs_login
            if not is_loopback(http.host) and not (encrypted and needs_login):
                found[HTTP] = "does not require authentication, or does not encrypt credentials"
        return tuple(f"{name} {lack}" for name, lack in found.items() if lack)

    @property
    def uses_tls(self) -> bool:
        return any(endpoint.encrypted for endpoint in self.all_endpoints) or any(
            listener.encrypted for listener in self.http_listeners
        )

    @property
    def http_needs_login(self) -> bool:
        """Returns True if callers of the HTTP API must log in. Health checks never need a login."""
        return bool(self.sprawl_openid_issuer) or self.registry_needs_login

    @property
    def registry_needs_login(self) -> bool:
        """Returns True if other hosts can reach an HTTP address, or if any Kafka listener requires a login.

        An identity provider does not enforce authentication on the registry's own address, because serializers cannot
        log in there.
        """
        if not self.sprawl_insecure and not all(is_loopback(listener.host) for listener in self.http_listeners):
            return True
        return any(map(self.knows_clients_of, self.all_endpoints))

    @property
    def http_path_prefix(self) -> str:
        """Returns the path prefix under which a proxy serves this broker, without a trailing slash."""
        return self.sprawl_http_path_prefix.rstrip("/") or (self.redirect_prefix if self.sprawl_openid_issuer else "")

    @property
    def http_asks_for_certificate(self) -> str:
        """Returns the effective `ssl.client.auth` for HTTP.

        Probes have no certificates, so only the setting of the HTTP listener itself can require one.
        """
        general = self.for_listener(HTTP).ssl_client_auth
        own = settings_of_listener(self.given, HTTP).get("ssl.client.auth")
        return own or ("none" if general == "none" else "requested")

    @cached_property
    def seeds(self) -> tuple[Seed, ...]:
        """Addresses of other nodes of the cluster. Raises `ConfigError`."""
        return seeds_of(self.sprawl_seeds, self.sources.get("sprawl.seeds", ""))

    @property
    def secret_file(self) -> str:
        return self.sprawl_cluster_secret_file or f"{self.data_dir}/{SECRET_FILE}"

    @property
    def table_url(self) -> str:
        """Location of tables. Empty if no common place is known, so that only a single node can have tables."""
        if self.sprawl_table_url or not self.sprawl_tier_url:
            return self.sprawl_table_url
        place, separator, profile = self.sprawl_tier_url.partition("?")
        return f"{place.rstrip('/')}/tables{separator}{profile}"

    @property
    def request_memory_bytes(self) -> int:
        """The effective value of `queued.max.request.bytes`."""
        if self.queued_max_request_bytes > 0:
            return self.queued_max_request_bytes
        return max(self.sprawl_memory_bytes // 4, self.socket_request_max_bytes)

    @property
    def answer_memory_bytes(self) -> int:
        """Limit for records that were read for clients and are not sent yet."""
        return max(self.sprawl_memory_bytes // 4, self.fetch_max_bytes)

    @property
    def drain_seconds(self) -> float:
        """Shutdown time for leadership handover, and again for pending requests. The remainder is for closing files."""
        return 0.4 * self.sprawl_shutdown_timeout_ms / 1000

    def value_of(self, name: str) -> Any:
        return getattr(self, attribute(name))

    def changed(self, **values: Any) -> BrokerConfig:
        """A copy with some attributes replaced: for tests and embedding."""
        copy = replace(self, **values)
        copy.check()
        return copy


def _parsed(given: Mapping[str, str], sources: Mapping[str, str], prefix: str = "") -> dict[str, Any]:
    """Returns typed values by attribute. `prefix` has been stripped from the keys. Raises `ConfigError`."""
    values: dict[str, Any] = {}
    for name, text in given.items():
        definition = BROKER_DEFINITIONS.get(name)
        if definition is None:
            continue
        try:
            value = definition.parse(text)
        except InvalidValueError as problem:
            shown = "(hidden)" if definition.sensitive else text
            raise ConfigError(prefix + name, shown, f"{problem}.", sources.get(name, "")) from None
        values[attribute(name)] = value if definition.enum is None else definition.enum(value)
    return values


BROKER_DEFINITIONS: Final[Mapping[str, Definition]] = definitions_of(BrokerConfig)
"""The broker keys declared here, by name: those that have an effect, and the defaults of topic settings."""
