"""A directory stores a table's files while other processes change them."""

from sprawl.features.tables.iceberg.table_store import TableDirectory
from tools.simulated_runtime import Simulation


def test_listing_omits_a_file_that_is_removed_meanwhile(monkeypatch):
    with Simulation(1) as world:
        node = world.node("a")
        files = node.runtime.files
        files.make_dirs("/tables/metadata")
        for name in ("v1.json", "version-hint.text.tmp"):
            files.write_atomic(f"/tables/metadata/{name}", b"1")
        list_names = type(files).list

        def list_and_remove(self, directory):
            names = list_names(self, directory)
            self.remove(f"{directory}version-hint.text.tmp")
            return names

        monkeypatch.setattr(type(files), "list", list_and_remove)
        page = world.run(TableDirectory("/tables", node.runtime).list("metadata/"), on=node)

    assert [listed.key for listed in page.objects] == ["metadata/v1.json"]
