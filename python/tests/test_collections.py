"""Logs, maps, indexes and streams: in a turn, and from outside."""

import asyncio
import contextlib
import copy
import random
import threading
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

from clusterluck import CallFailed, CallTimeout, Client, Durable, Error, Gap, IndexIncomplete, Log, Map, Node, Turn, aio
from waiting import until

PATIENCE = 60


@dataclass
class Line:
    text: str
    weight: float = 0


@dataclass
class Room:
    topic: str | None = None
    rank: int = 0
    price: float = 0
    note: Any = None
    lines: Log[Line] = field(default_factory=Log[Line])
    archive: Log[Line] = field(default_factory=Log)
    seats: Map[tuple[str, int], Line] = field(default_factory=Map[tuple[str, int], Line])
    loose: Map[Any, Any] = field(default_factory=Map)

    def say(self, turn: Turn, text: str) -> int:
        turn.emit("said", Line(text))
        return self.lines.append(Line(text))

    def script(self, turn: Turn) -> object:
        return SCRIPTS[turn.key](self)


SCRIPTS: dict[str, Callable[[Room], object]] = {}


@pytest.fixture(scope="module")
def house(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("house")
    with Node("house", cookie_file=cookie_file, data_dir=folder, durable="house", shards=2) as node:
        node.declare_stream("said")
        node.declare_stream("brief", limit=2_000)
        node.serve_durable("rooms", Room, indexes={"topic": ("topic", "rank"), "rank": "rank", "price": "price"})
        node.wait_for_store(PATIENCE)
        yield node


@pytest.fixture(scope="module")
def client(house: Node, cookie_file: Path) -> Iterator[Client]:
    with Client(house.address, cookie_file=cookie_file) as luck:
        yield luck


@pytest.fixture
def rooms(client: Client) -> Durable:
    return client.durable("rooms")


def script(rooms: Durable, key: str, body: Callable[[Room], object]) -> Any:
    SCRIPTS[key] = body
    return rooms[key].call("script", timeout=PATIENCE)


@dataclass
class Model:
    """What a room's `lines` and `seats` must hold."""

    end: int = 0
    lines: dict[int, Line] = field(default_factory=dict)
    seats: dict[tuple[str, int], Line] = field(default_factory=dict)

    def change(self, room: Room, dice: random.Random) -> None:
        key, line = (dice.choice("ab"), dice.randrange(-30, 30)), Line("é\0", dice.random())
        match dice.choices(["append", "set", "pop", "drop", "keep", "clear"], [60, 90, 30, 1, 1, 0.3])[0]:
            case "append":
                assert room.lines.append(line) == self.end
                self.lines[self.end], self.end = line, self.end + 1
            case "set":
                room.seats[key] = self.seats[key] = line
            case "pop":
                assert room.seats.pop(key, None) == self.seats.pop(key, None)
            case "drop":
                room.lines.drop_before(self.end // 2)
                self.lines = {number: each for number, each in self.lines.items() if number >= self.end // 2}
            case "keep":
                room.lines.keep_last(20)
                self.lines = dict(list(self.lines.items())[-20:])
            case _:
                room.lines.clear()
                room.seats.clear()
                self.lines, self.seats = {}, {}

    def check(self, room: Room) -> None:
        lines, seats = list(self.lines.items()), sorted(self.seats.items())
        assert (len(room.lines), len(room.seats)) == (len(lines), len(seats))
        assert (list(room.lines.items()), list(room.seats.items())) == (lines, seats)
        assert list(room.lines.numbers()) == list(self.lines)
        assert list(reversed(room.lines)) == list(self.lines.values())[::-1]
        assert list(room.lines.items(5, 50)) == [(number, line) for number, line in lines if 5 <= number < 50]
        assert (room.lines.get(7), room.lines.get(-1)) == (self.lines.get(7), None)
        assert (("a", 0) in room.seats, room.seats.get(("a", 0))) == (("a", 0) in self.seats, self.seats.get(("a", 0)))
        assert list(room.seats.items(prefix="a")) == [row for row in seats if row[0][0] == "a"]
        assert list(room.seats.items(prefix=("b",), reverse=True)) == [row for row in seats[::-1] if row[0][0] == "b"]
        middle = [row for row in seats[::-1] if ("a", -5) <= row[0] < ("b", 5)]
        assert list(room.seats.items(("a", -5), ("b", 5), reverse=True)) == middle


def test_a_turn_reads_its_own_writes_and_a_failed_one_leaves_none(rooms: Durable) -> None:
    dice, committed = random.Random(1), Model()
    for turn in range(12):
        model, fails = copy.deepcopy(committed), turn % 3 == 0

        def body(room: Room, model: Model = model, fails: bool = fails) -> None:
            for _ in range(40):
                model.change(room, dice)
            model.check(room)
            if fails:
                raise KeyError("on purpose")

        if fails:
            with pytest.raises(CallFailed, match="on purpose"):
                script(rooms, "model", body)
        else:
            script(rooms, "model", body)
            committed = model
        assert dict(rooms.rows("model", "lines", Line)) == committed.lines
        assert list(rooms.rows("model", "seats", Line, keys=tuple[str, int])) == sorted(committed.seats.items())


def test_collections_work_in_memory_outside_a_server() -> None:
    dice, model, room = random.Random(2), Model(), Room()
    for _ in range(200):
        model.change(room, dice)
    model.check(room)
    with pytest.raises(KeyError):
        del room.seats["c", 1]


def test_a_loop_sees_its_own_changes_and_ends(rooms: Durable) -> None:
    def body(room: Room) -> object:
        for number in range(4):
            room.loose[number] = number
            room.lines.append(Line("once"))
        for line in room.lines:
            room.lines.append(line)
        return len(room.lines), [room.loose.pop(key + 1) for key in room.loose]

    assert script(rooms, "loop", body) == [8, [1, 3]]


def test_values_come_back_exactly(rooms: Durable) -> None:
    dice = random.Random(3)
    floats = [dice.random() * 10.0 ** dice.randrange(-300, 300) for _ in range(200)]
    value = {"z": [2**64 - 1, -(2**63), None, 1.0, -0.0], "a": floats, "$log": {"id": 1, "first": 0, "next": 1}}
    notes = [value, {"$log": value["$log"]}, [{"$map": {"id": 1, "len": 1}}], [2**64, -(2**200)]]
    script(rooms, "exact", lambda room: room.loose.__setitem__("row", value))
    assert repr(script(rooms, "exact", lambda room: room.loose["row"])) == repr(value)
    short = Map[bytes, int]()
    short[b"ab"], short[b"a"], short[b""] = 2, 1, 0
    assert list(short) == [b"", b"a", b"ab"]
    for note in notes:
        script(rooms, "exact", lambda room, note=note: setattr(room, "note", note))  # type: ignore[misc]
        assert repr(script(rooms, "exact", lambda room: room.note)) == repr(note)


def test_a_collection_can_move_to_another_field(rooms: Durable) -> None:
    def rotate(room: Room) -> object:
        room.archive, room.lines = room.lines, Log()
        room.lines.append(Line("new"))
        return [line.text for line in [*room.archive, *room.lines]]

    rooms["moved"].say("old")
    assert script(rooms, "moved", rotate) == ["old", "new"]
    assert [list(rooms.rows("moved", name, Line)) for name in ("archive", "lines")] == [
        [(0, Line("old"))],
        [(0, Line("new"))],
    ]


OUTSIDE = Log[Line]()


@pytest.mark.parametrize(
    ("mistake", "reason"),
    [
        (lambda room: room.lines, "a Log can only be a field"),
        (lambda room: room, "a Log can only be a field"),
        (lambda room: setattr(room, "note", [room.seats]), "a Map can only be a field"),
        (lambda room: room.loose.__setitem__(1, room.lines), "a Log can only be a field"),
        (lambda room: setattr(room, "archive", room.lines), "also in another field"),
        (lambda room: setattr(room, "archive", OUTSIDE), "created outside this turn"),
        (lambda room: setattr(room, "archive", []), "must be a Log"),
        (lambda room: copy.deepcopy(room), "cannot be copied"),
        (lambda room: setattr(room.lines.get(0), "text", "lost"), "it is a copy"),
        (lambda room: room.lines.append("text"), "does not match the types"),
        (lambda room: room.loose.__setitem__(1, [2**64]), "64 bits"),
        (lambda room: room.loose.__setitem__(-(2**63) - 1, 1), "64 bits"),
        (lambda room: room.loose.__setitem__("k" * 2_000, 1), "1024|1,024"),
        (lambda room: room.lines.append(Line("x" * 2**20)), "over the limit"),
        (lambda room: room.lines.keep_last(-1), "ValueError"),
    ],
)
def test_a_mistake_rolls_the_turn_back(rooms: Durable, mistake: Callable[[Room], object], reason: str) -> None:
    key = uuid.uuid4().hex
    script(rooms, key, lambda room: room.lines.append(Line("kept")))
    with pytest.raises(CallFailed, match=reason) as failed:
        script(rooms, key, lambda room: (room.lines.append(Line("undone")), mistake(room)))
    assert failed.value.executed == "no"
    assert script(rooms, key, lambda room: list(room.lines)) == [{"text": "kept", "weight": 0}]


def test_a_collection_is_useless_after_its_turn(rooms: Durable) -> None:
    kept: list[Room] = []
    began, ended = threading.Event(), threading.Event()
    script(rooms, "late", kept.append)
    with pytest.raises(Error, match="turn has ended"):
        kept[0].lines.append(Line("late"))
    assert not list(rooms.keys("late")), "a turn that changes nothing stores nothing"

    def hang(room: Room) -> None:
        room.lines.append(Line("undone"))
        began.set()
        ended.wait(PATIENCE)

    SCRIPTS["late"] = hang
    rooms["late"].cast("script")
    assert began.wait(PATIENCE)
    SCRIPTS["late"] = lambda room: None
    assert rooms.end_turn("late")
    ended.set()
    assert rooms["late"].say("first") == 0


def test_mistakes_in_a_declaration_are_named(house: Node) -> None:
    @dataclass
    class Nested:
        logs: dict[str, Log[int]] = field(default_factory=dict)

    with pytest.raises(TypeError, match=r"Nested\.logs: a Log can only be a field"):
        house.serve_durable("nested", Nested)
    with pytest.raises(TypeError, match="a Log can only be a field"):
        house.serve_keyed("rooms", Room)
    with pytest.raises(ValueError, match="the index `any` has the fields"):
        house.serve_durable("wrong", Room, indexes={"any": "lines"})
    with pytest.raises(Error, match="said"):
        house.declare_stream("said")


def test_a_follower_waits_for_entries_and_is_told_of_a_gap(rooms: Durable) -> None:
    lines = rooms.follow("followed", "lines", Line)
    for text in "abc":
        rooms["followed"].say(text)
    assert list(islice(lines, 3)) == list(enumerate(map(Line, "abc")))
    script(rooms, "followed", lambda room: room.lines.drop_before(2))
    late = rooms.follow("followed", "lines", start=1)
    with pytest.raises(Gap) as gap:
        next(late)
    assert (gap.value.first, next(late)) == (2, (2, {"text": "c", "weight": 0}))
    rooms["followed"].say("d")
    assert next(rooms.follow("followed", "lines", Line, after=late.cursor)) == (3, Line("d"))
    with pytest.raises(CallFailed, match="lnes"):
        next(rooms.follow("followed", "lnes"))


def test_pages_continue_at_a_cursor(rooms: Durable) -> None:
    script(rooms, "paged", lambda room: [room.lines.append(Line(str(number))) for number in range(100)])
    numbers: list[int] = []
    cursor = None
    while page := list(islice(reader := rooms.rows("paged", "lines", start=5, reverse=True, after=cursor), 30)):
        numbers += [number for number, _ in page]
        cursor = reader.cursor
    assert numbers == list(range(99, 4, -1))
    with pytest.raises(CallFailed, match="cursor"):
        next(rooms.rows("paged", "lines", after="nonsense"))
    with pytest.raises(ValueError, match="expected int"):
        next(rooms.rows("paged", "lines", int))


def test_an_index_follows_its_fields(rooms: Durable) -> None:
    def assign(key: str, topic: str | None, rank: int) -> None:
        script(rooms, key, lambda room: vars(room).update(topic=topic, rank=rank))

    for key, topic, rank in [("x", "tea", 10), ("y", "tea", 9), ("z", "jam", 11), ("w", "tea", 8), ("w", None, 12)]:
        assign(key, topic, rank)
    assert list(rooms.index("topic", tuple[str, int], prefix="tea")) == [(("tea", 9), "y"), (("tea", 10), "x")]
    assert [key for _, key in rooms.index("topic")] == ["z", "y", "x"]
    assert list(rooms.index("rank", start=10, reverse=True)) == [(12, "w"), (11, "z"), (10, "x")]
    for key, price in [("x", 2), ("y", 1.5)]:
        script(rooms, key, lambda room, price=price: setattr(room, "price", price))  # type: ignore[misc]
    assert list(rooms.index("price", float, start=1)) == [(1.5, "y"), (2, "x")]
    with pytest.raises(CallFailed, match="64 bits"):
        assign("x", "tea", 2**64)

    def query_a_missing_index() -> None:
        # On a busy machine the deadline may cut the last attempt short.
        for _ in range(20):
            with contextlib.suppress(CallTimeout):
                next(rooms.index("colour", timeout=0.2))

    with pytest.raises(IndexIncomplete, match="colour"):
        query_a_missing_index()


def test_a_stream_has_the_events_of_committed_turns_and_resumes(client: Client, house: Node) -> None:
    @dataclass
    class Source:
        def emit(self, turn: Turn, stream: str, values: list[Any]) -> None:
            for value in values:
                turn.emit(stream, value)

    source = house.serve_durable("sources", Source)["one"]
    source.emit("brief", [1, 2])
    for stream, value, reason in [("brief", 2**64, "64 bits"), ("breif", 3, "breif")]:
        with pytest.raises(CallFailed, match=reason):
            source.emit(stream, [3, value])
    events = client.stream("brief", int, wait=False)
    assert [(event.key, event.value) for event in events] == [("sources/one", 1), ("sources/one", 2)]
    source.emit("brief", [4])
    assert next(client.stream("brief", after=events.cursor)).value == 4
    for _ in range(10):
        source.emit("brief", ["x" * 500])

    def is_trimmed() -> bool:
        with contextlib.suppress(Gap):
            return len(list(client.stream("brief", wait=False))) < 4
        return False

    until(is_trimmed)
    late = client.stream("brief", after=events.cursor)
    with pytest.raises(Gap):
        next(late)
    assert next(late).value == "x" * 500
    with pytest.raises(CallFailed, match="cursor"):
        next(client.stream("said", after=events.cursor))


def test_asyncio_reads_the_same_and_a_cancelled_wait_loses_nothing(house: Node, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(house.address, cookie_file=cookie_file) as luck:
            rooms, stored = luck.durable("rooms"), luck.stream("said", wait=False)
            async for _ in stored:
                pass
            lines, events = rooms.follow("aio", "lines", Line), luck.stream("said", Line, after=stored.cursor)
            for reader in (lines, events):
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(anext(reader), 0.05)
            await rooms["aio"].say("hello")
            assert (await anext(lines), (await anext(events)).value) == ((0, Line("hello")), Line("hello"))
            assert [row async for row in rooms.rows("aio", "lines", Line)] == [(0, Line("hello"))]
            assert (0, "aio") in [row async for row in rooms.index("rank")]

    asyncio.run(main())


def test_a_change_of_a_copy_is_found_after_any_number_of_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("clusterluck._collections.WATCHED_MAX", 50)
    lines = Log[Line]()
    for number in range(300):
        lines.append(Line(str(number)))
    for line in lines:
        if line.text == "75":
            line.weight = 1
    with pytest.raises(TypeError, match="row 75 was changed"):
        lines._rows.check_reads()
    assert len(lines._rows.watched) <= 101
