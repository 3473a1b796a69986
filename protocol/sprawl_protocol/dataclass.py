"""Dataclasses for modules that a start imports: their methods are written when they are first called.

`dataclasses.dataclass` writes `__init__`, `__eq__` and up to ten more methods of each class as text, and compiles them
at once: half a millisecond. A starting node defines 400 dataclasses and calls a fifth of these methods, so this took a
third of its CPU time. In all else, the classes are those of the standard library.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from dataclasses import dataclass as dataclass
else:

    def dataclass(cls=None, /, *, frozen=False, eq=True, order=False, **options):
        """Takes the options of `dataclasses.dataclass` that this project uses."""

        def made(cls):
            own = vars(cls)
            names = ["__init__", "__repr__", *(_COMPARISONS if order else ["__eq__"] if eq else [])]
            methods = {name: _FIRST_CALLS[name] for name in names if name not in own}
            if eq and "__hash__" not in own:
                methods["__hash__"] = _FIRST_CALLS["__hash__"] if frozen else None
            if frozen:
                methods |= _OF_FROZEN
            cls.__doc__ = cls.__doc__ or cls.__name__  # or the standard library would describe the signature
            done = dataclasses.dataclass(cls, init=False, repr=False, eq=False, **options)
            for name, method in methods.items():
                setattr(done, name, method)
            return done

        return made if cls is None else made(cls)


def _first_call(name: str) -> Any:
    """Returns a method for all classes. It writes the method of one class, which takes its place there."""

    def first_call(self: object, /, *given: Any, **named: Any) -> Any:
        for owner in type(self).__mro__:
            method: Any = vars(owner).get(name)
            if method is first_call:
                method = _written(owner, name)
                setattr(owner, name, method)
            if getattr(method, "written_late", False):  # perhaps by another thread meanwhile
                return method(self, *given, **named)
        raise AssertionError(f"{type(self)} has no {name} that was to be written")

    first_call.__name__ = name
    return first_call


_COMPARISONS = ("__eq__", "__lt__", "__le__", "__gt__", "__ge__")
_FIRST_CALLS = {name: _first_call(name) for name in ("__init__", "__repr__", "__hash__", *_COMPARISONS)}


def _written(owner: Any, name: str) -> Any:
    if name == "__init__":
        method = _init_of(owner)
    else:  # rare, so the standard library may write it, for a class with the same fields
        fields = [(each.name, each.type, each) for each in dataclasses.fields(owner)]
        twin = dataclasses.make_dataclass(
            owner.__name__,
            fields,
            namespace={"__doc__": owner.__name__},
            init=False,
            repr=name == "__repr__",
            eq=name in _COMPARISONS,
            order=name in _COMPARISONS[1:],
            unsafe_hash=name == "__hash__",
        )
        method = vars(twin)[name]
    method.__qualname__ = f"{owner.__qualname__}.{name}"
    method.written_late = True
    return method


def _init_of(owner: Any) -> Any:
    """An `__init__` as a person would write it: one assignment a field, fresh values from factories."""
    names: dict[str, Any] = {"_set": object.__setattr__, "_unset": object()}
    parameters, lines = ["_self"], []
    for each in sorted(dataclasses.fields(owner), key=lambda each: each.kw_only is True):
        value, default = each.name, ""
        if each.default is not dataclasses.MISSING:
            names[f"_default_{each.name}"] = each.default
            default = f"=_default_{each.name}"
        elif each.default_factory is not dataclasses.MISSING:
            names[f"_make_{each.name}"] = each.default_factory
            value, default = f"_make_{each.name}() if {each.name} is _unset else {each.name}", "=_unset"
        if each.init:
            if each.kw_only and "*" not in parameters:
                parameters.append("*")
            parameters.append(each.name + default)
        elif default:
            value = f"_make_{each.name}()" if default == "=_unset" else default[1:]
        else:
            continue
        frozen = owner.__setattr__ is _refuse_assignment
        lines.append(f"_set(_self, {each.name!r}, {value})" if frozen else f"_self.{each.name} = {value}")
    if hasattr(owner, "__post_init__"):
        lines.append("_self.__post_init__()")
    body = "\n    ".join(lines or ["pass"])
    exec(f"def __init__({', '.join(parameters)}):\n    {body}", names)  # noqa: S102 - our own text, no input in it
    return names["__init__"]


def _refuse_assignment(self: Any, name: str, value: object) -> None:
    _refuse_change_of_field(self, name, "assign to")
    object.__setattr__(self, name, value)


def _refuse_deletion(self: Any, name: str) -> None:
    _refuse_change_of_field(self, name, "delete")
    object.__delattr__(self, name)


def _refuse_change_of_field(self: Any, name: str, change: str) -> None:
    """Plain subclasses of a frozen dataclass may have other attributes."""
    if "__dataclass_fields__" in vars(type(self)) or name in (each.name for each in dataclasses.fields(self)):
        raise dataclasses.FrozenInstanceError(f"cannot {change} field {name!r}")


def _restore(self: object, state: Any) -> None:
    """Sets the attributes of a frozen object that is copied or unpickled."""
    plain, slots = state if isinstance(state, tuple) else (state, None)
    for name, value in {**(plain or {}), **(slots or {})}.items():
        object.__setattr__(self, name, value)


_OF_FROZEN = {"__setattr__": _refuse_assignment, "__delattr__": _refuse_deletion, "__setstate__": _restore}
