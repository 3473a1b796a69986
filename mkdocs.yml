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
  - Start:
      - tour.md
      - differences.md
      - testing.md
      - glossary.md
  - Deploy:
      - packaging.md
      - how-to/three-nodes.md
      - containers.md
      - planning.md
      - how-to/load-balancer.md
  - Guarantees:
      - cluster.md
      - storage.md
      - leader-moves.md
      - transactions.md
  - Applications:
      - how-to/work-queue.md
      - share-groups.md
      - how-to/consumer-behind.md
      - how-to/pause-a-group.md
      - how-to/scale-consumers.md
      - schema-registry.md
      - http-api.md
      - streams-groups.md
  - Data:
      - how-to/sql.md
      - how-to/tables.md
      - how-to/cdc.md
      - keys.md
  - Migrate:
      - how-to/from-kafka.md
      - import.md
  - Secure:
      - security.md
      - how-to/rotation.md
      - erasure.md
  - Back up:
      - tiers.md
      - how-to/cloud-tier.md
      - object-stores.md
      - bucket.md
      - undo.md
      - how-to/diskless.md
  - Operate:
      - operations.md
      - disaster-recovery.md
      - upgrades.md
      - upgrade-notes.md
      - monitoring.md
      - hotspots.md
      - balancer.md
      - how-to/topics-in-git.md
  - Tools:
      - admin.md
      - formats.md
      - tui.md
      - console.md
  - Reference:
      - configuration.md
      - commands.md
      - alerts.md
      - http-routes.md
      - protocol.md
      - compatibility.md
      - client-limits.md
      - performance.md
      - evidence.md
  - Inside:
      - architecture.md
      - inside/wire.md
      - inside/flow-control.md
      - inside/runtime.md
      - inside/storage-design.md
      - inside/storage-files.md
      - inside/replication.md
      - inside/metadata.md
      - inside/gossip.md
      - inside/groups.md
      - inside/transactions.md
      - inside/queues.md
      - inside/tiers-design.md
      - inside/tiers-files.md
      - inside/tables-design.md
      - inside/links.md
      - inside/forecast.md
      - inside/security-design.md
      - inside/libraries.md
      - inside/tests.md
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
