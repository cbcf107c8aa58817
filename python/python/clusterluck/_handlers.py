"""Dispatches a message to a method, and binds its arguments."""

import inspect
from collections.abc import Callable
from typing import Any, TypeVar, get_type_hints

from clusterluck import _models, _types, _values
from clusterluck._quoting import VALUE_BYTES_MAX, shorten

# `[1, 2]` can be one argument or two, and `{"n": 2}` a value or an argument by name. `kind[key].method(…)` knows which,
# and says so in white space after the JSON. Rust skips it, so it needs no other form of the message.
_ONE_ARGUMENT = "\t\r\t \t"
_ALL_ARGUMENTS = "\t\r\t\t\t"

_Function = TypeVar("_Function")
_CONSTRUCTOR = "_clusterluck_constructor"


def constructor(method: _Function) -> _Function:
    """Marks a class method of a durable server that returns a new object. Its message creates a key.

    A key is absent until then, and other calls raise `NotFound`. A second creation raises `AlreadyExists`.
    """
    setattr(getattr(method, "__func__", method), _CONSTRUCTOR, True)
    return method


def constructors_of(of: type) -> dict[str, Callable[..., Any]]:
    """The functions of a class's constructors, by name. Raises `TypeError` for one that is no public class method."""
    found: dict[str, Callable[..., Any]] = {}
    for name in dir(of):
        attribute = inspect.getattr_static(of, name, None)
        function = attribute.__func__ if isinstance(attribute, classmethod | staticmethod) else attribute
        if inspect.isfunction(function) and hasattr(function, _CONSTRUCTOR):
            if not isinstance(attribute, classmethod) or name.startswith("_"):
                raise TypeError(f"{of.__name__}.{name} is a constructor: make it a `@classmethod` with a public name")
            found[name] = function
    return found


def encode_arguments(message: str, by_position: tuple[object, ...], by_name: dict[str, object]) -> _values.Encoded:
    """The message for a method call. `Method.read` gets exactly these arguments from it."""
    if by_position and by_name:
        raise TypeError(f"give the arguments of `{message}` all by position, or all by name")
    if len(by_position) != 1:
        return _values.Encoded(_values.dump_message(by_position or by_name or None) + _ALL_ARGUMENTS)
    if isinstance(by_position[0], dict):
        raise TypeError(
            f"a server in Rust could take the keys of this dictionary for the parameters of `{message}`: "
            f"give it by name, as in `{message}(parameter=…)`, or use `call` if it is the whole message"
        )
    return _values.Encoded(_values.dump_message(by_position[0]) + _ONE_ARGUMENT)


class Refused(Exception):
    """A message was not executed."""


class Handlers:
    """The messages that objects of one class take: its public methods, except static and class methods.

    A method whose first parameter has the type `context` gets that from its server, and not from the message.
    With `prefers_names`, a message `{"n": 2}` always gives 2 to a method's only parameter `n`.
    """

    def __init__(self, of: type, context: type | None = None, *, prefers_names: bool = False) -> None:
        public = [name for name in dir(of) if not (name.startswith("_") or _models.is_of_pydantic(of, name))]
        methods = {name: getattr(of, name) for name in public if inspect.isfunction(inspect.getattr_static(of, name))}
        self.methods = {name: Method(method, context, prefers_names) for name, method in methods.items()}

    def read(self, tag: str, text: str) -> tuple["Method", list[Any]]:
        """The method for a message, and its arguments. A tag's spaces and hyphens are underscores here."""
        method = self.methods.get(tag.replace("-", "_").replace(" ", "_"))
        try:
            if method is None:
                tag = shorten(tag, VALUE_BYTES_MAX)
                raise ValueError(f"there is no handler `{tag}`; the server has: {', '.join(self.methods) or 'none'}")
            return method, method.read(text)
        except Exception as error:
            raise Refused(f"`{tag}` cannot be read: {shorten(str(error))}") from None


class Method:
    """One handler. `method` takes all arguments by position."""

    def __init__(self, method: Callable[..., Any], context: type | None, prefers_names: bool) -> None:
        self.prefers_names = prefers_names
        hints = {name: _types.resolve(hint) for name, hint in get_type_hints(method).items() if name != "return"}
        parameters = list(inspect.signature(method).parameters.values())[1:]
        self.method = method
        if named := [parameter.name for parameter in parameters if parameter.kind is parameter.KEYWORD_ONLY]:
            first = len(parameters) - len(named)
            self.method = lambda server, *given: method(
                server, *given[:first], **dict(zip(named, given[first:], strict=False))
            )
        places = [at for at, each in enumerate(parameters) if context is not None and hints.get(each.name) is context]
        if places not in ([], [0]):
            raise TypeError(f"{method.__qualname__}: `{parameters[places[-1]].name}` must be the first parameter")
        self.takes_context = bool(places)
        parameters = parameters[len(places) :]
        self.kinds = {parameter.name: hints.get(parameter.name, Any) for parameter in parameters}
        self.defaults = {each.name: each.default for each in parameters if each.default is not each.empty}

    def read(self, text: str) -> list[Any]:
        """The arguments: by name, by position, or one bare value. Those with defaults may be missing."""
        if text.removesuffix(_ONE_ARGUMENT).removesuffix(_ALL_ARGUMENTS).endswith(_values.STRICT):
            with _values.strictly():
                return self._read(text, is_strict=True)
        return self._read(text, is_strict=False)

    def _read(self, text: str, *, is_strict: bool) -> list[Any]:
        plain = _values.load_message(text.rstrip())
        if text.endswith((_ONE_ARGUMENT, _ALL_ARGUMENTS)):
            return self._read_exactly([plain] if text.endswith(_ONE_ARGUMENT) else plain or [])
        if not self.kinds and plain not in (None, {}, []):
            raise ValueError("it has no value")
        if not self.kinds or (plain is None and len(self.defaults) == len(self.kinds)):
            return []
        if len(self.kinds) == 1:
            return [self._read_only_argument(plain)]
        if isinstance(plain, dict) and is_strict:
            return self._read_exactly(
                {name: each for name, each in plain.items() if name in self.kinds or each is not None}
            )
        if isinstance(plain, dict):
            given = plain
        else:
            values = plain if isinstance(plain, list) else [plain]
            given = dict(zip(self.kinds, values, strict=False))
            if len(values) > len(self.kinds) or self.kinds.keys() - given.keys() - self.defaults.keys():
                raise ValueError(f"expected {', '.join(self.kinds)}")
        return self._read_by_name(given)

    def _read_exactly(self, given: list[Any] | dict[str, Any]) -> list[Any]:
        """Binds the arguments as a local call does: none is unwrapped, spread or ignored."""
        if isinstance(given, list):
            if len(given) > len(self.kinds):
                raise ValueError(f"too many arguments: expected {', '.join(self.kinds) or 'none'}")
            given = dict(zip(self.kinds, given, strict=False))
        if unknown := [name for name in given if name not in self.kinds]:
            raise ValueError(f"it has no parameter `{unknown[0]}`")
        return self._read_by_name(given)

    def _read_by_name(self, given: dict[str, Any]) -> list[Any]:
        if missing := [name for name in self.kinds if name not in given and name not in self.defaults]:
            raise ValueError(f"{', '.join(missing)} missing")
        return [
            _values.read(given[name], kind, name) if name in given else self.defaults[name]
            for name, kind in self.kinds.items()
        ]

    def _read_only_argument(self, plain: Any) -> Any:
        """It is the whole message if that has its type. Otherwise the message may wrap it: `{"n": 2}` or `[2]`."""
        ((name, kind),) = self.kinds.items()
        is_named = isinstance(plain, dict) and list(plain) == [name]
        if is_named and (self.prefers_names or _ignores(_types.origin(kind), name)):
            return _values.read(plain[name], kind, name)
        try:
            return _values.read(plain, kind)
        except ValueError as error:
            if is_named:
                return _values.read(plain[name], kind, name)
            if not isinstance(plain, list) or len(plain) != 1:
                raise
            try:
                return _values.read(plain[0], kind)
            except ValueError:
                raise error from None


def _ignores(of: Any, key: str) -> bool:
    """A dataclass or a model ignores unknown fields, so a wrapped message could pass for one with all its defaults."""
    fields = _types.field_names(of)
    return fields is not None and all(key not in _models.keys(of, field) for field in fields)
