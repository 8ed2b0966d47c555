"""interface.py [SOURCES]: prints the public interface of the package, one fact in each line. It needs no build.

`.ci/python released` checks that the facts of each list in `released` still hold. A function is named together with its
required parameters, so a new required parameter changes all its lines. A new optional one only adds a line.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

import griffe

MODULES = ["skerry", "skerry.aio", "skerry.types"]
POSITIONAL = [griffe.ParameterKind.positional_only, griffe.ParameterKind.positional_or_keyword]
VARIADIC = [griffe.ParameterKind.var_positional, griffe.ParameterKind.var_keyword]


def main() -> None:
    sources = Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).parent.parent / "src"
    package = griffe.load("skerry", search_paths=[sources], allow_inspection=False)
    facts = {fact for path in MODULES for fact in of_module(package.modules_collection[path])}
    print("\n".join(sorted(facts)))


def of_module(module: griffe.Module) -> Iterator[str]:
    defined = [name for name, member in module.members.items() if not member.is_alias and is_public(name)]
    for name in defined if module.exports is None else module.exports:
        yield from of_member(f"{module.path}.{name}", module[str(name)])


def of_member(path: str, member: griffe.Object | griffe.Alias) -> Iterator[str]:
    target = member.final_target if isinstance(member, griffe.Alias) else member
    if isinstance(target, griffe.Class):
        yield from of_class(path, target)
    elif isinstance(target, griffe.Function):
        for signature in target.overloads or [target]:
            yield from of_function(path, signature)
    elif isinstance(target, griffe.Attribute):
        yield from of_attribute(path, target)
    else:
        yield f"{path} is a {target.kind.value}"


def of_class(path: str, declared: griffe.Class) -> Iterator[str]:
    yield f"{path} is a class"
    for base in declared.bases:
        if is_public(str(base)):
            yield f"{path} extends {text(base, declared)}"
    members = {name: member for name, member in declared.all_members.items() if is_public(name)}
    for name, member in members.items():
        yield from of_member(f"{path}.{name}", member)
    # Programs write the dictionaries with optional keys, so these cannot get a required one. Results can.
    if not is_total(declared):
        yield f"{path} requires the keys {sorted(name for name, key in members.items() if is_required(key))}"


def of_function(path: str, function: griffe.Function) -> Iterator[str]:
    parameters = [parameter for parameter in function.parameters if parameter.name != "self"]
    required = [it.name for it in parameters if it.default is None and it.kind not in VARIADIC]
    name = f"{path}({', '.join(required)})"
    yield " ".join([name, *sorted(function.labels), "returns", text(function.returns, function)])
    for position, parameter in enumerate(parameters, start=1):
        place = f" {position}" if parameter.kind in POSITIONAL else ""
        default = (
            "" if parameter.default is None or parameter.kind in VARIADIC else f" = {text(parameter.default, function)}"
        )
        yield f"{name} {parameter.kind.value}{place} {parameter.name}: {text(parameter.annotation, function)}{default}"


def of_attribute(path: str, attribute: griffe.Attribute) -> Iterator[str]:
    if attribute.parent.is_module:
        yield f"{path} = {text(attribute.value, attribute)}"
    elif is_typed_dict(attribute.parent):
        need = "a required" if is_required(attribute) else "an optional"
        yield f"{path} is {need} key: {text(attribute.annotation, attribute)}"
    else:
        yield f"{path} is an attribute"
        if attribute.annotation is not None:
            yield f"{path} has the type {text(attribute.annotation, attribute)}"


def is_public(name: str) -> bool:
    """Programs call no constructor, because they get all objects from `open`."""
    return not name.startswith("_") or (name.endswith("__") and name != "__init__")


def is_typed_dict(declared: griffe.Class) -> bool:
    return any(str(base) == "TypedDict" for ancestor in [declared, *declared.mro()] for base in ancestor.bases)


def is_total(declared: griffe.Class) -> bool:
    return str(declared.keywords.get("total")) != "False"


def is_required(key: griffe.Attribute | griffe.Alias) -> bool:
    declared = key.final_target if isinstance(key, griffe.Alias) else key
    wrapper = str(declared.annotation).partition("[")[0]
    return wrapper == "Required" or (is_total(declared.parent) and wrapper != "NotRequired")


def text(expression: griffe.Expr | str | None, owner: griffe.Object) -> str:
    """Replaces private aliases and type variables by their definitions, so that a change of these shows too."""
    if not isinstance(expression, griffe.Expr):
        return str(expression)
    return "".join(word(part, owner) for part in expression.iterate(flat=True)).replace("types.", "")


def word(part: griffe.ExprName | str, owner: griffe.Object) -> str:
    if isinstance(part, str) or not part.canonical_path.startswith("skerry."):
        return str(part)
    named = owner.modules_collection[part.canonical_path]
    is_listed = named.module.path == "skerry.types" and is_public(named.name)
    return text(named.value, named) if named.is_attribute and not is_listed else str(part)


if __name__ == "__main__":
    main()
