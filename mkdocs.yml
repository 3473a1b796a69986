# The documents as a site: `make docs` builds it in build/site.
site_name: Sprawl
site_description: A Kafka-compatible broker in Python
docs_dir: docs
site_dir: build/site
use_directory_urls: false # so that links to folders, and the site on a disk, work as they do in the repository
theme:
  name: material
  font: false
  features: [navigation.tabs, navigation.indexes, navigation.top, content.code.copy, search.suggest]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: black, toggle: {icon: material/weather-night, name: Dark}}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: black, toggle: {icon: material/weather-sunny, name: Light}}
extra_css: [site/commands.css]
extra_javascript: [site/search.js]
plugins:
  - search: {separator: '[\s\-,:;!?=\[\]()"/]+|\.(?=\s|$)|&[lg]t;'} # a setting's name stays one word
hooks: [tools/docs/site.py]
nav:
  - Home: [index.md]
  - Getting started:
      - demo.md
      - tour.md
      - differences.md
      - packaging.md
      - how-to/compose.md
      - testing.md
  - Guides:
      - Migration:
          - how-to/from-kafka.md
          - import.md
      - Cluster setup:
          - how-to/three-nodes.md
          - how-to/tls-and-users.md
          - how-to/load-balancer.md
          - how-to/cloud-tier.md
          - how-to/diskless.md
          - how-to/topics-in-git.md
      - Consumers:
          - how-to/consumer-behind.md
          - how-to/pause-a-group.md
          - how-to/scale-consumers.md
          - how-to/work-queue.md
      - Data integration:
          - how-to/connect.md
          - how-to/cdc.md
          - how-to/sql.md
          - how-to/tables.md
      - Tools:
          - admin.md
          - tui.md
          - console.md
          - http-api.md
  - Concepts:
      - cluster.md
      - leader-moves.md
      - storage.md
      - tiers.md
      - hotspots.md
      - balancer.md
      - transactions.md
      - share-groups.md
      - streams-groups.md
      - schema-registry.md
  - Operations:
      - Running a cluster:
          - planning.md
          - monitoring.md
          - operations.md
          - upgrade-notes.md
          - how-to/new-addresses.md
      - Security:
          - security.md
          - how-to/leaked-credential.md
          - how-to/new-authority.md
          - erasure.md
      - Backup and recovery:
          - undo.md
          - bucket.md
          - audits.md
          - snapshots.md
  - Reference:
      - configuration.md
      - commands.md
      - alerts.md
      - http-routes.md
      - protocol.md
      - compatibility.md
      - performance.md
      - evidence.md
      - glossary.md
  - Inside:
      - architecture.md
      - inside/replication.md
      - inside/storage-design.md
      - inside/storage-files.md
      - inside/tiers-design.md
      - inside/tiers-files.md
      - inside/metadata.md
      - inside/groups.md
      - inside/queues.md
      - inside/transactions.md
      - inside/links.md
      - inside/moving.md
      - inside/queue-limits.md
      - inside/access.md
      - inside/console.md
      - inside/screens.md
      - inside/containers.md
      - inside/object-stores.md
      - inside/second-region.md
      - inside/sql.md
      - inside/undo.md
      - inside/tables.md
      - inside/schema-registry.md
      - inside/client-limits.md
      - inside/flow-control.md
      - inside/metrics.md
      - inside/admin-formats.md
      - inside/kafka-shims.md
      - inside/test-clusters.md
      - inside/gossip.md
      - inside/placement.md
      - inside/forecast.md
      - inside/forecast-quality.md
      - inside/benchmarks.md
      - inside/simulation.md
      - inside/chaos.md
      - inside/corruption.md
  - Decisions:
      - decisions/README.md
markdown_extensions:
  - admonition
  - attr_list
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
validation:
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
