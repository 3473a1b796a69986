"""Every planted bug still fits the code. This runs in `make check`, whereas most tests that plant one are too slow."""

import ast
from contextlib import nullcontext, suppress
from importlib import import_module
from pathlib import Path

import pytest

from tools.simulate.mutants import MUTANTS
from tools.simulate.planting import Mutant, StaleMutantError, planted

ROOT = Path(__file__).parents[2]
PARAMETER_SET = type(pytest.param())
TESTS_OF_PLANTING = {Path(__file__), Path(__file__).with_name("test_simulate.py")}
"""Their bugs are stale on purpose."""
SOURCES = sorted(
    str(path.relative_to(ROOT))
    for folder in ("tools", "tests", "compat_tests")
    for path in (ROOT / folder).rglob("*.py")
    if "Mutant(" in path.read_text() and path not in TESTS_OF_PLANTING and path.parent.name != "mutants"
)


def check_fits(bug):
    for _ in range(2):  # the second time fails unless the first has restored the code
        with planted(bug.beside) if bug.beside else nullcontext(), planted(bug):
            pass


def parameter_sets(function):
    """Returns the arguments of each case of a parametrized test."""
    cases = [{}]
    for mark in getattr(function, "pytestmark", ()):
        if mark.name == "parametrize":
            names, rows = mark.args
            rows = [
                row.values if isinstance(row, PARAMETER_SET) else [row] if isinstance(names, str) else row
                for row in rows
            ]
            names = [names] if isinstance(names, str) else names
            cases = [case | dict(zip(names, row, strict=True)) for case in cases for row in rows]
    return cases


def bugs_in(node, names):
    """Evaluates each call of `Mutant` below `node`, which may use globals, test parameters and local strings."""
    if isinstance(node, ast.Call) and ast.unparse(node.func) == "Mutant":
        try:
            yield eval(ast.unparse(node), names)
        except NameError as error:
            pytest.fail(f"line {node.lineno}: build this bug from constants or test parameters ({error})")
    elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and "Mutant(" in ast.unparse(node):
        for arguments in parameter_sets(names.get(node.name)):
            local_names = names | arguments
            for statement in node.body:
                match statement:
                    case ast.Assign([ast.Name()], ast.Constant() | ast.JoinedStr() | ast.IfExp()):
                        with suppress(NameError):  # a bug that needs this name is reported below
                            exec(ast.unparse(statement), local_names)
                yield from bugs_in(statement, local_names)
        for decorator in node.decorator_list:
            yield from bugs_in(decorator, names)
    else:
        for child in ast.iter_child_nodes(node):
            yield from bugs_in(child, names)


def test_bugs_of_the_simulator_fit_the_code():
    for bug in MUTANTS:
        check_fits(bug)


@pytest.mark.parametrize("source", SOURCES)
def test_bugs_of_other_tests_fit_the_code(source):
    module = import_module(source.removesuffix(".py").replace("/", "."))
    for bug in bugs_in(ast.parse((ROOT / source).read_text()), vars(module)):
        check_fits(bug)


def discounted(price):
    """Returns price - 1, which is a discount."""
    # The customer pays price - 1.
    result = price - 1  # never more than price - 1
    # Nothing else happens here.
    return result * 1


@pytest.mark.parametrize("old", ["price - 1", "price - 1\n    return result * 1"])
def test_comments_and_docstrings_do_not_affect_a_planted_bug(old):
    with planted(Mutant("surcharge", f"{__name__}:discounted", old, old.replace("-", "+"))):
        assert discounted(5) == 6
    assert discounted(5) == 4


@pytest.mark.parametrize("old", ["a discount", "The customer", "never more"])
def test_bug_that_matches_only_prose_is_stale(old):
    with pytest.raises(StaleMutantError, match="0 times"), planted(Mutant("prose", f"{__name__}:discounted", old, "")):
        pass
