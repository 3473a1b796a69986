"""An import-linter contract: no modules import each other at run time, not even inside functions."""

from __future__ import annotations

from graphlib import CycleError, TopologicalSorter

import grimp
from importlinter import Contract, ContractCheck, fields, output


class NoImportCycles(Contract):
    packages = fields.ListField(subfield=fields.StringField())

    def check(self, graph: grimp.ImportGraph, verbose: bool) -> ContractCheck:
        """Builds its own graph, because the other contracts also apply to imports that only serve type checking."""
        at_run_time = grimp.build_graph(*self.packages, exclude_type_checking_imports=True, cache_dir=None)
        imports = {module: at_run_time.find_modules_directly_imported_by(module) for module in at_run_time.modules}
        try:
            TopologicalSorter(imports).prepare()
        except CycleError as error:
            return ContractCheck(kept=False, metadata={"cycle": error.args[1]})
        return ContractCheck(kept=True)

    def render_broken_contract(self, check: ContractCheck) -> None:
        output.print_error(" -> ".join(reversed(check.metadata["cycle"])))
