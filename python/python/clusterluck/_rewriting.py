"""Rewrites a stored state in its current class, for a migration or a patch. No handler runs."""

from typing import Any

from clusterluck import _importing, _models, _numbers, _types, _values
from clusterluck._collections import Rows, running
from clusterluck._handlers import Refused
from clusterluck._quoting import shorten
from clusterluck._stored import Loaded, StateClass, Stored

Records = dict[int, type]
"""The class of each part of JSON data that stands for a dataclass or a model, by the part's `id`."""


def rewrite(of: StateClass, key: str, stored: Stored | None, rows: Rows, patch: str | None) -> Stored:
    """The state in the current version, with a JSON merge patch applied. Raises `Refused` if it does not fit."""
    running.set(rows)
    try:
        loaded = Loaded(of, key, stored, rows) if patch is None else _patched(of, key, stored, rows, patch)
        rows.adopt_fields = loaded.adopt_fields
        slots, text = loaded.slots(), loaded.text()
        loaded.check(text)
        rows.check_reads()
        return loaded.to_store(text, slots)
    except Refused:
        raise
    # An upgrade, a `__post_init__` or a validator may raise anything.
    except Exception as error:
        raise Refused(_importing.reason(error)) from None
    finally:
        running.set(None)
        rows.adopt_fields = lambda: None


def _patched(of: StateClass, key: str, stored: Stored | None, rows: Rows, text: str) -> Loaded:
    patch = _values.load_message(text)
    if not isinstance(patch, dict):
        raise ValueError(f"a patch is an object with fields of {of.of.__name__}")
    for name in patch:
        if name in of.collections:
            raise ValueError(f"`{name}` is a collection, which only a handler can change")
    # A patch can repair a state that its class cannot read. Applying it again below changes nothing.
    loaded = Loaded(of, key, stored, rows, repair=lambda fields: _merge(fields, patch, {}, ""))
    # The patch applies to the state as it is written: with its defaults, and without the aliases that are only read.
    fields = _values.load(loaded.to_store(loaded.text(), {})[1])
    records = {id(part): type(each) for each, part in _models.objects(loaded.server, fields)}
    loaded.replace(_merge(fields, patch, records, ""))
    written = loaded.text()
    _require_known(patch, _values.load(written), "")
    _numbers.check_model(loaded.server, patch, "it")
    _importing.check_times(text, written)
    return loaded


def _merge(target: Any, patch: Any, records: Records, at: str) -> Any:
    """As in RFC 7386, but null sets an optional field to `None`, even if that is not its default."""
    if not isinstance(patch, dict):
        return patch
    merged, of = dict(target) if isinstance(target, dict) else {}, records.get(id(target))
    for name, value in patch.items():
        if value is not None:
            merged[name] = _merge(merged.get(name), value, records, f"{at}{name}.")
        elif of is not None and name not in merged:
            raise _unknown(at + name)
        elif of is not None and _is_optional(of, name):
            merged[name] = None
        else:
            merged.pop(name, None)
    return merged


def _is_optional(of: type, key: str) -> bool:
    names = (name for name in _types.field_names(of) or () if _models.keys(of, name)[0] == key)
    return any(type(None) in _types.members(_types.hints(of)[name]) for name in names)


def _require_known(patch: Any, written: Any, at: str) -> None:
    """Raises `ValueError` if the patch sets a field that the class does not write."""
    if isinstance(patch, dict) and isinstance(written, dict):
        for name, value in patch.items():
            if value is not None and name not in written:
                raise _unknown(at + name)
            _require_known(value, written.get(name), f"{at}{name}.")
    elif isinstance(patch, list) and isinstance(written, list):
        for index, (given, kept) in enumerate(zip(patch, written, strict=False)):
            _require_known(given, kept, f"{at.removesuffix('.')}[{index}].")


def _unknown(path: str) -> ValueError:
    return ValueError(f"`{shorten(path)}`: there is no such field")
