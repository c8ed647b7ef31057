"""Derive faulty variants of a valid sample from the annotations and `validate` methods of its type.

A *site* is one value within the sample. Of each list, only the first, the middle and the last element are visited.
"""

import dataclasses
import enum
import types
import typing
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated, Any

from sequencer_spec.encoding import U64_MAX, InvalidError, Pattern, Range, decode, encode
from sequencer_spec.generators.examples import Example

MAX_LENGTH = 1_100
MAX_VARIANT_BYTES = 8_000
"""Larger limits than these two are left to hand-written cases, which keeps the files small."""


def name_positions(length: int) -> dict[int, str]:
    """Return the names of the first, the middle and the last index of a list."""
    return dict(sorted({length // 2: "middle", length - 1: "last", 0: "first"}.items())) if length else {}


def put(value: Any, path: Sequence[int], new: Any) -> Any:
    """Return a copy of nested objects and tuples in which the value at these indices is replaced."""
    if not path:
        return new
    parts = _list_parts(value)
    parts[path[0]] = put(parts[path[0]], path[1:], new)
    return tuple(parts) if type(value) is tuple else type(value)(*parts)


def list_nested(value: Any) -> Iterator[Any]:
    """Yield a value, and every value in its nested objects and tuples."""
    yield value
    if isinstance(value, tuple) or dataclasses.is_dataclass(value):
        for inner in _list_parts(value):
            yield from list_nested(inner)


def _list_parts(value: Any) -> list[Any]:
    if isinstance(value, tuple):
        return list(value)
    return [getattr(value, field.name) for field in dataclasses.fields(value)]


@dataclass(frozen=True)
class _Site:
    value: Any
    kind: Any
    """The annotation without its bounds. Of a union, it is the alternative that the value has."""
    bounds: tuple[Range | Pattern, ...]
    is_optional: bool
    path: tuple[int, ...]
    name: str
    """Such as `legs[1].rollup`."""
    field: str
    """Such as `Leg.rollup`, which all instances of the class share."""
    positions: tuple[tuple[str, str], ...]
    """The field of each enclosing list, and the name of the position in it."""

    @property
    def is_list(self) -> bool:
        return ... in typing.get_args(self.kind)

    @property
    def is_scalar(self) -> bool:
        return isinstance(self.value, int | bytes | str)


def _is_decodable(value: Any, annotation: Any) -> bool:
    try:
        decode(encode(value), annotation)
    except InvalidError:
        return False
    return True


def _resolve(value: Any, annotation: Any) -> tuple[Any, tuple[Range | Pattern, ...]]:
    origin = typing.get_origin(annotation)
    arguments = typing.get_args(annotation)
    if origin is Annotated:
        kind, bounds = _resolve(value, arguments[0])
        return kind, (*bounds, *arguments[1:])
    if origin in (typing.Union, types.UnionType):
        return _resolve(value, next(argument for argument in arguments if _is_decodable(value, argument)))
    return annotation, ()


def _walk(
    value: Any,
    annotation: Any,
    path: tuple[int, ...] = (),
    name: str = "",
    field: str = "",
    positions: tuple[tuple[str, str], ...] = (),
) -> Iterator[_Site]:
    is_optional = type(None) in typing.get_args(annotation)
    kind, bounds = _resolve(value, annotation)
    site = _Site(
        value=value,
        kind=kind,
        bounds=bounds,
        is_optional=is_optional,
        path=path,
        name=name.lstrip("."),
        field=field,
        positions=positions,
    )
    yield site
    arguments = typing.get_args(site.kind)
    if site.is_list:
        for index, position in name_positions(len(value)).items():
            inner = (*positions, (field, position))
            yield from _walk(value[index], arguments[0], (*path, index), f"{name}[{index}]", f"{field}[]", inner)
    elif arguments:
        for index, argument in enumerate(arguments):
            yield from _walk(value[index], argument, (*path, index), f"{name}[{index}]", f"{field}[{index}]", positions)
    elif value is not None and not site.is_scalar:
        hints = typing.get_type_hints(site.kind, include_extras=True)
        keys = [key for key in hints if key != "KIND"]
        for index, (key, part) in enumerate(zip(keys, _list_parts(value), strict=True)):
            yield from _walk(
                part, hints[key], (*path, index), f"{name}.{key}", f"{site.kind.__name__}.{key}", positions
            )


def _increment(value: Any, step: int = 1) -> Any:
    """Return a slightly greater value of the same type. Of an object, the first field changes."""
    match value:
        case bool():
            return not value
        case enum.Enum():
            return next(member for member in type(value) if member != value)
        case int():
            return value + step
        case str():
            return f"{value}{step:04}"
        case bytes():
            return ((int.from_bytes(value) + step) % 256 ** len(value)).to_bytes(len(value)) or b"\1"
        case _:
            return put(value, (0,), _increment(_list_parts(value)[0], step))


def _is_new(seen: set[object], *keys: object) -> bool:
    """Add the keys to `seen`, and return whether any of them was missing."""
    is_new = not seen.issuperset(keys)
    seen.update(keys)
    return is_new


def list_tamperings(subject: str, rules: str, sample: Any, *skipped: str) -> list[Example]:
    """Return variants of a sample of which every byte is authenticated, without signing or hashing anything again.

    Each field is changed once. Each list is changed and shortened at its three positions, emptied and extended. The
    fields named in `skipped`, such as `Receipt.chain`, stay as they are.
    """
    sample = decode(encode(sample), type(sample))
    seen = set[object]()
    examples = []
    sites = list(_walk(sample, type(sample)))
    kept = [site.path for site in sites if site.field in skipped]
    for site in sites:
        if any(site.path[: len(path)] == path for path in kept):
            continue
        edits: list[tuple[str, Any]] = []
        without_indices = "".join(letter for letter in site.name if not letter.isdigit())
        if site.is_scalar and _is_new(seen, without_indices, site.field, *site.positions):
            edits = [(f"another {site.name}", _increment(site.value))]
        elif site.is_list and site.value:
            for index, position in name_positions(len(site.value)).items():
                if _is_new(seen, (site.field, position, "removed")):
                    edits.append((f"{site.name}[{index}] removed", site.value[:index] + site.value[index + 1 :]))
            if _is_new(seen, (site.field, "emptied")):
                edits.append((f"empty {site.name}", ()))
            if _is_new(seen, (site.field, "extended")):
                edits.append((f"the last of {site.name} repeated", site.value + site.value[-1:]))
        examples += [Example(f"{subject} with {text}", rules, put(sample, site.path, new)) for text, new in edits]
    return examples


def _resize(value: Any, size: int) -> Any:
    """Return a similar value that `Range` measures as `size`, or None if there is none or it would be too long."""
    if isinstance(value, int):
        return size if 0 <= size <= U64_MAX else None
    if not 0 <= size <= MAX_LENGTH or value == ():
        return None
    if isinstance(value, bytes):
        return value.ljust(size, b"\1")[:size]
    if isinstance(value, str):
        return value.ljust(size, "a")[:size]
    return value[:size] + tuple(_increment(value[-1], step) for step in range(1, size - len(value) + 1))


def _get_limits(site: _Site) -> tuple[int, int] | None:
    """Return the least and the greatest size, or None without a bound. Those of a pattern are found by trying."""
    for bound in site.bounds:
        if isinstance(bound, Range):
            return bound.low, bound.high
        sizes = [size for size in range(MAX_LENGTH) if bound.allows(_resize(site.value, size))]
        return sizes[0], sizes[-1]
    return None


def _list_violations(site: _Site, seen: set[object]) -> Iterator[tuple[str, Any]]:
    """Yield values that are just outside the site's annotation."""
    if isinstance(site.value, bool):
        yield "as an integer", int(site.value)
    elif isinstance(site.value, enum.IntEnum):
        outside = (min(site.kind) - 1, max(site.kind) + 1)
        yield from ((f"of {number}", number) for number in outside if number >= 0)
    elif isinstance(site.value, enum.Enum):
        yield "in capitals", site.value.value.upper()
    else:
        yield from _list_bound_violations(site, seen)


def _list_bound_violations(site: _Site, seen: set[object]) -> Iterator[tuple[str, Any]]:
    """Yield values that are just outside the site's range or pattern, if it has one."""
    limits = _get_limits(site)
    if limits is None:
        return
    low, high = limits
    sizes = [low - 1]
    # A fixed length is too short in every field, but too long only in the first that has it.
    if low < high or _is_new(seen, low):
        sizes.append(high + 1)
    if isinstance(site.value, int):
        unit = ""
    elif site.is_list:
        unit = " elements"
    else:
        unit = " bytes"
    for size in sizes:
        resized = _resize(site.value, size)
        if resized is not None:
            yield f"of {size:,}{unit}", resized
    for text, changed in (("that ends with a space", "{} "), ("that starts with a digit", "0{}")):
        if isinstance(site.value, str) and not site.bounds[0].allows(changed.format(site.value)):
            yield text, changed.format(site.value)


def _list_edits(site: _Site, sites: list[_Site]) -> Iterator[tuple[str, object, Any]]:
    """Yield other values within the site's annotation, each with a text and the position that it exercises."""
    value = site.value
    name = site.name
    if site.is_optional:
        yield f"no {name}", None, None
    if site.is_list:
        yield f"empty {name}", None, ()
        for index, position in name_positions(max(0, len(value) - 1)).items():
            swapped = (*value[:index], value[index + 1], value[index], *value[index + 2 :])
            yield f"{name}[{index}] and its successor swapped", (position, "swapped"), swapped
            yield (
                f"{name}[{index}] in place of its successor",
                (position, "repeated"),
                put(value, [index + 1], value[index]),
            )
    elif isinstance(value, enum.Enum):
        yield from ((f"{name} {member.name}", None, member) for member in site.kind)
    elif site.is_scalar and not isinstance(value, bool):
        extremes = [_resize(value, size) for size in (0, 1, *(_get_limits(site) or ()))]
        if isinstance(value, bytes):
            extremes += [bytes(len(value)), b"\xff" * len(value)]
        yield from ((f"another {name}", None, extreme) for extreme in extremes if extreme is not None)
        for other in sites:
            if other.field == site.field:
                yield f"{name} equal to {other.name}", site.positions[-1:], other.value
            elif other.path[:-1] == site.path[:-1] and type(other.value) is type(value):
                yield f"{name} equal to {other.name}", None, other.value


def _find_broken_rule(value: Any, path: tuple[int, ...]) -> tuple[str, str] | None:
    """Return the class and the message of the innermost `validate` along the path that fails, if any."""
    if path:
        broken = _find_broken_rule(_list_parts(value)[path[0]], path[1:])
        if broken:
            return broken
    try:
        if hasattr(value, "validate"):
            value.validate()
    except InvalidError as error:
        return type(value).__name__, str(error)
    return None


class Constraints:
    """Collects examples for the constraints of types. A constraint that several samples share is tested once."""

    def __init__(self, is_valid: Callable[[Any], bool] | None = None) -> None:
        """`is_valid` tells whether the handler accepts a value. By default it accepts whatever decodes."""
        self.valid: list[Example] = []
        self.invalid: list[Example] = []
        self._is_valid = is_valid
        self._seen: set[object] = set()

    def add(self, subject: str, rules: str, sample: Any) -> None:
        """Test the bounds and the rules of every field that the sample has."""
        self.add_bounds(subject, rules, sample)
        self.add_rules(subject, rules, sample)

    def add_bounds(self, subject: str, rules: str, sample: Any) -> None:
        """Put each field just outside each of its bounds, and as many as possible exactly on them."""

        def is_valid(value: Any) -> bool:
            is_small = len(encode(value)) <= MAX_VARIANT_BYTES
            return is_small and _is_decodable(value, type(sample)) and (self._is_valid or bool)(value)

        sample = decode(encode(sample), type(sample))
        extremes = {"lower": sample, "upper": sample}
        for site in _walk(sample, type(sample)):
            if site.value is None or not _is_new(self._seen, (site.field, site.kind)):
                continue
            is_reachable = True
            for side, size in zip(extremes, _get_limits(site) or (), strict=False):
                resized = _resize(site.value, size)
                if resized is None:
                    continue
                if not site.is_list:
                    changed = put(extremes[side], site.path, resized)
                    if is_valid(changed):
                        extremes[side] = changed
                elif side == "upper":
                    longest = put(sample, site.path, resized)
                    is_reachable = is_valid(longest)
                    if is_reachable:
                        self.valid.append(Example(f"{subject} with {site.name} of {size:,} elements", rules, longest))
            for text, new in _list_violations(site, self._seen):
                # A list that is invalid even at its limit would be refused by an implementation without that limit.
                if is_reachable or len(new) < len(site.value):
                    violating = put(sample, site.path, new)
                    self.invalid.append(Example(f"{subject} with {site.name} {text}", rules, violating))
        for side, value in extremes.items():
            if value != sample:
                self.valid.append(Example(f"{subject} with fields at their {side} limits", rules, value))

    def add_rules(self, subject: str, rules: str, sample: Any) -> None:
        """Search for edits of one site that break a rule of a `validate` method, at each position of a list."""
        sample = decode(encode(sample), type(sample))
        sites = list(_walk(sample, type(sample)))
        for site in sites:
            for text, position, new in _list_edits(site, sites):
                if new is not None and not all(bound.allows(new) for bound in site.bounds):
                    continue
                changed = put(sample, site.path, new)
                broken = _find_broken_rule(changed, site.path)
                if broken and _is_new(self._seen, broken, (broken, position) if position else broken):
                    self.invalid.append(Example(f"{subject} with {text} (rule: {broken[1]})", rules, changed))
