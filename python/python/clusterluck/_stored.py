"""Converts between a durable server's stored state and its object."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, get_args, get_origin

from clusterluck import _models, _ordering, _state, _types, _values
from clusterluck._collections import Collection, Log, Map, Rows
from clusterluck._handlers import Refused, constructors_of
from clusterluck._unknown import Unknown

Upgrade = Callable[[Any], Any]
"""Converts the fields of a stored state, as plain data, into those of the next version."""

Slots = dict[str, tuple[int, str]]
"""A state's collections by field: the number of each in this turn, and `log` or `map`."""

Stored = tuple[int, str, Slots]
"""The version of a state, its other fields in JSON, and its collections."""


class StateClass:
    """The dataclass or model of a kind, and how its objects begin and are upgraded."""

    def __init__(
        self, of: type, begin: Callable[[str], object] | None, version: int, upgrades: Mapping[int, Upgrade]
    ) -> None:
        fields = _types.field_names(of)
        if fields is None:
            raise TypeError(f"{of!r} must be a dataclass or a pydantic model: its fields are the stored state")
        if not 1 <= version < 2**32 or any(not 1 <= old < version for old in upgrades):
            raise ValueError("a version is a whole number from 1, and `upgrades` has only earlier versions")
        self.of, self.version, self.upgrades = of, version, dict(upgrades)
        self.constructors = constructors_of(of)
        if self.constructors and begin is not None:
            raise ValueError(f"{of.__name__} has a constructor, so its keys have no first state: remove `begin`")
        self.begin = begin or (lambda key: of())
        self.collections: dict[str, Any] = {}
        """The types of the fields that are a `Log` or a `Map`."""
        self.indexed: set[str] = set()
        """The fields that are part of an index."""
        hints = _types.hints(of)
        self.fields = {name: _types.resolve(hints[name]) for name in fields}
        """The type of each field."""
        for name, hint in self.fields.items():
            if _types.origin(hint) in (Log, Map):
                self._declare_collection(name, hint)
            elif not _types.is_model(of):  # pydantic knows further types, and has checked them
                _values.check(hint, f"{of.__name__}.{name}")
        _state.check_class(of)

    def index(self, name: str, fields: str | Sequence[str]) -> tuple[str, list[tuple[str, _ordering.Form]]]:
        """Declares an index, and returns its name and its fields as they are stored.

        Raises `ValueError` for a wrong field, and `TypeError` for one that would not sort.
        """
        names = [fields] if isinstance(fields, str) else list(fields)
        known = [field for field in self.fields if field not in self.collections]
        if not names or any(each not in known for each in names):
            raise ValueError(f"the index `{name}` has the fields {names}: expected some of {known}")
        self.indexed.update(names)
        keys = [_models.keys(self.of, each)[0] for each in names]
        forms = [_ordering.index_form(self.fields[each], f"{self.of.__name__}.{each}") for each in names]
        return name, list(zip(keys, forms, strict=True))

    def _declare_collection(self, name: str, hint: Any) -> None:
        at, parts = f"{self.of.__name__}.{name}", get_args(hint)
        self.collections[name] = hint
        for part in parts:
            _values.check(part, at)
        if get_origin(hint) is Map:
            _ordering.check_key(parts[0], at)


class Loaded:
    """The object of one turn. `repair` changes the upgraded fields of a state that the class cannot read.

    `created` is the result of a constructor.
    """

    def __init__(
        self,
        of: StateClass,
        key: str,
        stored: Stored | None,
        rows: Rows,
        repair: Upgrade | None = None,
        created: object = None,
    ) -> None:
        self._class, self._rows, self._unknown = of, rows, Unknown()
        self._repair = repair
        self._unknown_slots: Slots = {}
        if stored is not None:
            self.server = self._load(*stored)
        else:
            self.server = of.begin(key) if created is None else created
        self.adopt_fields()

    def adopt_fields(self) -> None:
        """Gives the collections in the object's fields their declared types."""
        for name, hint in self._class.collections.items():
            collection = getattr(self.server, name, None)
            if isinstance(collection, get_origin(hint) or hint):
                collection._declared = get_args(hint)

    def replace(self, fields: dict[str, Any]) -> None:
        """Replaces the object with one of these fields and the same collections. Raises `ValueError`."""
        collections = {name: getattr(self.server, name) for name in self._class.collections}
        self.server = self._unknown.read(fields | collections, self._class.of)

    def text(self) -> str:
        """The known fields that are not collections, in JSON."""
        return _values.dump_with(self.server, {}, self._class.collections)

    def slots(self) -> Slots:
        """Raises `TypeError` unless each declared collection is one of this turn, and in only one field."""
        slots = dict(self._unknown_slots)
        for name, hint in self._class.collections.items():
            collection, at = getattr(self.server, name), f"{self._class.of.__name__}.{name}"
            if not isinstance(collection, get_origin(hint) or hint):
                raise TypeError(f"{at} must be a {(get_origin(hint) or hint).__name__}")
            if collection._rows is not self._rows:
                raise TypeError(f"{at} was created outside this turn: create a new one, and copy the rows")
            if (collection._slot, collection._shape) in slots.values():
                raise TypeError(f"{at} is also in another field: each field needs a collection of its own")
            slots[name] = (collection._slot, collection._shape)
        return slots

    def check(self, text: str) -> None:
        """Raises `TypeError` unless the object comes back from its text and its collections as it is.

        Raises `ValueError` if an indexed value would not sort.
        """
        collections = {name: getattr(self.server, name) for name in self._class.collections}
        plain = _values.load(text)
        _state.check(self.server, plain | collections if collections else plain, self._class.of)
        for name in self._class.indexed:
            _ordering.sortable(getattr(self.server, name))

    def to_store(self, text: str, slots: Slots) -> Stored:
        """The new state, with the fields that the class lacks."""
        if self._unknown:
            text = self._unknown.restore(self.server, self._class.collections)
        return self._class.version, text, slots

    def _load(self, version: int, text: str, slots: Slots) -> object:
        of, declared = self._class, self._class.collections
        unreadable = f"the stored state of version {version} cannot be read by this program, and is unchanged"
        if version > of.version:
            raise Refused(f"{unreadable}: {of.of.__name__} has version {of.version}")
        collections = {name: collection_in(*slot) for name, slot in slots.items()}
        fields = _values.load(text) | collections
        for old in range(version, of.version):
            if old not in of.upgrades:
                raise Refused(f"{unreadable}: `upgrades` lacks version {old}")
            fields = of.upgrades[old](fields)
        try:
            if not isinstance(fields, dict):
                return _values.read(fields, of.of)
            # An upgrade that does not mention a collection keeps it.
            left = {name: each for name, each in collections.items() if not any(each is f for f in fields.values())}
            fields = self._without_unknown_collections(left | fields, is_upgraded=version < of.version)
            for name in declared.keys() & fields.keys():
                if isinstance(fields[name], Collection):
                    fields[name]._declared = get_args(declared[name])
            return self._read(fields, is_upgraded=version < of.version)
        except ValueError as error:
            raise Refused(f"{unreadable}: {error}") from None

    def _read(self, fields: dict[str, Any], *, is_upgraded: bool) -> object:
        read = _values.read if is_upgraded else self._unknown.read
        try:
            return read(fields, self._class.of)
        except Exception:
            if self._repair is None:
                raise
        return read(self._repair(fields), self._class.of)

    def _without_unknown_collections(self, fields: dict[str, Any], *, is_upgraded: bool) -> dict[str, Any]:
        """Sets aside the collections that the class lacks. An upgrade drops them."""
        for name, value in list(fields.items()):
            if isinstance(value, Collection) and name not in self._class.collections:
                if name in self._class.fields:
                    raise ValueError(f"`{name}` is stored as a {type(value).__name__}")
                if not is_upgraded:
                    self._unknown_slots[name] = (value._slot, value._shape)
                del fields[name]
        return fields


def collection_in(slot: int, shape: str) -> Collection:
    """The stored collection in a slot of the running rows."""
    collection: Collection = Log() if shape == "log" else Map()
    collection._slot = slot
    return collection
