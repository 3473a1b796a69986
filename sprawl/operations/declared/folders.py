"""Classifies the documents in a folder as Sprawl's, Strimzi's, or unrelated, such as `kustomization.yaml`.

A mistake in one of Sprawl's documents is an error, while an unrelated document is skipped and reported. If a skipped
document might list topics or users, the files count as incomplete, and no such resources are deleted.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from difflib import get_close_matches
from pathlib import PurePath
from typing import Final

from sprawl.operations.declared.files import SECTIONS, add_document
from sprawl.operations.declared.state import DeclaredKind, DeclaringFiles
from sprawl.operations.declared.strimzi import KINDS, StrimziResources
from sprawl.operations.declared.yaml_values import YamlValue, documents
from sprawl.operations.errors import USAGE, ClusterRefusedError

YAML_SUFFIXES: Final = (".yaml", ".yml")
OTHER_SUFFIXES: Final = (".json", ".jsonnet", ".libsonnet", ".j2", ".tpl", ".tmpl", ".template", ".gotmpl", ".cue")
"""Other tools make resources from such files. In a folder, they are only searched for Strimzi's kinds."""
_TEMPLATE: Final = re.compile(r"^[^#\n]*(\{\{|\{%|\$\{)", re.MULTILINE)
_TOP_KEY: Final = re.compile(r"^[\"']?(\w+)[\"']?:", re.MULTILINE)
_STRIMZI_KIND: Final = re.compile(r"^kind:\W*Kafka(Topic|User)\b", re.MULTILINE)
_GENERATORS: Final = ("Kustomization", "Component", "Application", "ApplicationSet", "HelmRelease", "HelmChart")
"""Kinds that bring in or change other resources."""
_PLAIN_KUSTOMIZATION: Final = {"apiVersion", "kind", "metadata", "namespace", "resources", "labels", "commonLabels"}
_WITHOUT_NAMES: Final = ("Kafka", "KafkaNodePool", "CustomResourceDefinition", "ClusterRole", "Role")
"""Kinds that mention topics and users, but list none."""
_MENTIONS: Final = {
    DeclaredKind.TOPIC: ("topic",),
    DeclaredKind.GROUP: ("groups:",),
    DeclaredKind.ACL: ("kafkauser", "acls:"),
    DeclaredKind.QUOTA: ("kafkauser", "quotas:"),
}


def read_files(
    contents: Mapping[str, bytes], in_folders: Collection[str] = (), strimzi_cluster: str | None = None
) -> DeclaringFiles:
    """Parses files, given as content by name. Only the files `in_folders` may be of a foreign format.

    Raises `ClusterRefusedError` with the line of the first error.
    """
    reader = _DocumentReader(contents.keys(), strimzi_cluster)
    for name, content in contents.items():
        (reader.add_from_folder if name in in_folders else reader.add)(name, content)
    reader.strimzi.finish()
    _reject_collisions(reader.files)
    return reader.files


class _DocumentReader:
    def __init__(self, names: Collection[str], strimzi_cluster: str | None) -> None:
        self.files = DeclaringFiles()
        self.strimzi = StrimziResources(self.files, strimzi_cluster)
        self._cluster = strimzi_cluster
        yaml_files = [path for path in map(PurePath, names) if path.suffix.lower() in YAML_SUFFIXES]
        self._read_paths = {place for path in yaml_files for place in (path, *path.parents)}

    def add(self, name: str, content: bytes) -> None:
        if not (roots := documents(name, content)):
            raise ClusterRefusedError(f"{name} is empty", USAGE)
        for root in roots:
            if "kind" in root.fields():
                self._add_resources(root)
            elif PurePath(name).stem.lower() == "kustomization":
                self._skip_resource(root, "Kustomization")
            else:
                add_document(self.files, root)

    def add_from_folder(self, name: str, content: bytes) -> None:
        text = content.replace(b"\0", b"").decode("ascii", "ignore")  # finds keywords in each encoding
        path = PurePath(name)
        if path.suffix.lower() not in YAML_SUFFIXES:
            if named := [declared for kind, declares in KINDS.items() if kind in text for declared in declares]:
                self.files.skip(name, "only the YAML files in a directory are read", named)
        elif not text.strip():
            self.files.skip(name, "the file is empty", DeclaredKind)  # a failed command leaves such a file
        elif all(line.strip() in ("", "---") or line.lstrip().startswith("#") for line in text.splitlines()):
            self.files.skip(name, "the file has only comments")
        elif _TEMPLATE.search(text) and not self._is_final(name, content):
            self.files.skip(name, "a template must be rendered first", DeclaredKind)
        elif (_looks_ours(text) and "values" not in path.stem) or self._is_final(name, content):
            self.add(name, content)
        else:
            self.files.skip(name, "the file is neither in Sprawl's format nor a Kubernetes resource", DeclaredKind)

    def _is_final(self, name: str, content: bytes) -> bool:
        """Returns True if the file can be read, and has no placeholder in what it declares."""
        trial = _DocumentReader((), self._cluster)
        try:
            trial.add(name, content)
        except ClusterRefusedError:
            return False
        if not any(kind.encode() in content.replace(b"\0", b"") for kind in KINDS):
            return True  # Kafka allows any text in the names of groups and users, and Kubernetes does not
        excluded = (name for patterns in trial.files.excluded.values() for name in patterns.names)
        return not any(map(_TEMPLATE.search, (*excluded, *(name for _, name in trial.files.places))))

    def _add_resources(self, root: YamlValue) -> None:
        fields = root.fields()
        is_list = fields["kind"].text().endswith("List") and "items" in fields
        for resource in fields["items"].items() if is_list else [root]:
            if (kind := resource.fields()["kind"].text()) in KINDS:
                self.strimzi.add(resource)
            else:
                self._skip_resource(resource, kind)

    def _skip_resource(self, resource: YamlValue, kind: str) -> None:
        reason = f"the resource kind {kind} is not supported, only KafkaTopic and KafkaUser"
        self.files.skip(resource.place, reason, self._might_name(resource, kind))

    def _might_name(self, resource: YamlValue, kind: str) -> Iterator[DeclaredKind]:
        if kind in _GENERATORS:
            if not self._lists_only_read_files(resource):
                yield from DeclaredKind
        elif kind not in _WITHOUT_NAMES:
            misspelled = get_close_matches(kind, KINDS, cutoff=0.8)
            text = " ".join([resource.source(), *misspelled]).lower()
            yield from (declared for declared, words in _MENTIONS.items() if any(word in text for word in words))

    def _lists_only_read_files(self, kustomization: YamlValue) -> bool:
        fields, folder = kustomization.fields(), PurePath(kustomization.file).parent
        return fields.keys() <= _PLAIN_KUSTOMIZATION and all(
            folder / listed.text() in self._read_paths for listed in fields.section("resources").items()
        )


def _looks_ours(text: str) -> bool:
    """Returns True if a document resembles Sprawl's format, even with a misspelled section.

    Prometheus' rules also have `groups`.
    """
    sections = [section for section in SECTIONS if section != "groups" or "rules:" not in text]
    has_section = any(get_close_matches(key.lower(), sections, cutoff=0.8) for key in set(_TOP_KEY.findall(text)))
    return has_section or _STRIMZI_KIND.search(text) is not None


def _reject_collisions(files: DeclaringFiles) -> None:
    """Rejects colliding topic names. A cluster validates each topic alone, so it would fail only in mid-plan."""
    first_names: dict[str, str] = {}
    for name in files.topics:
        if (other := first_names.setdefault(name.replace(".", "_"), name)) != name:
            place = files.places[DeclaredKind.TOPIC, name]
            raise ClusterRefusedError(f"{place}: {name} and {other} differ only in '.' and '_': rename one", USAGE)
