"""Calls and casts, and how they fail."""

import threading
from dataclasses import dataclass
from pathlib import Path

import pytest

from clusterluck import CallFailed, CallTimeout, Client, Error, Node
from conftest import NodeOf


def test_a_call_reaches_a_server_by_node_and_by_key(luck: Client) -> None:
    assert luck.call("greeter", "hello", "Ada", node="snake") == "bonjour Ada"
    assert luck.call("greeter", "hello", "Ada", key="user:42", reply=str) == "bonjour Ada"
    assert luck.call("greeter", "hello", "é \N{SNAKE}", key=b"\xff") == "bonjour é \N{SNAKE}"


def test_a_cast_returns_when_it_was_accepted(luck: Client) -> None:
    luck.cast("greeter", "forget", node="snake")
    assert luck.call("greeter", "count", node="snake") == 0


@pytest.mark.parametrize(
    ("server", "message", "value", "executed", "said"),
    [
        ("greeter", "fail", None, "maybe", "KeyError: 'no such thing'"),
        ("greeter", "hallo", None, "no", "there is no handler `hallo`; the server has: count, fail, forget, hello"),
        ("greeter", "hello", 5, "no", "expected str, got 5"),
        ("greeter", "count", 5, "no", "`count` cannot be read: it has no value"),
        ("greeter", "_private", None, "no", "there is no handler `_private`"),
        ("nobody", "hello", None, "no", "no server `nobody` on node `snake`"),
    ],
)
def test_a_failure_says_whether_the_call_was_carried_out(
    luck: Client, server: str, message: str, value: object, executed: str, said: str
) -> None:
    with pytest.raises(CallFailed) as failed:
        luck.call(server, message, value, node="snake")
    assert failed.value.executed == executed
    assert said in str(failed.value)
    assert luck.call("greeter", "hello", "Ada", node="snake") == "bonjour Ada", "the server goes on"


def test_a_reply_of_another_type_is_that_of_a_call_that_was_carried_out(luck: Client) -> None:
    luck.cast("greeter", "forget", node="snake")
    with pytest.raises(CallFailed, match="expected int, got \"bonjour Ada\"") as failed:
        luck.call("greeter", "hello", "Ada", node="snake", reply=int)
    assert failed.value.executed == "yes"
    assert luck.call("greeter", "count", node="snake") == 1


def test_bad_arguments_are_refused_before_anything_is_sent(luck: Client) -> None:
    with pytest.raises(ValueError, match="either `node=` or `key=`"):
        luck.call("greeter", "hello", "Ada")
    with pytest.raises(TypeError, match="a complex cannot be written in JSON"):
        luck.call("greeter", "hello", 1j, node="snake")
    with pytest.raises(ValueError, match="-1 s"):
        luck.call("greeter", "hello", "Ada", node="snake", timeout=-1)
    with pytest.raises(ValueError):
        luck.call("greeter", "hello", "Ada", node="")
    with pytest.raises(CallFailed) as failed:
        luck.call("greeter", "hello", "Ada", node="nowhere")
    assert failed.value.executed == "no"


def test_a_call_that_takes_too_long_is_a_timeout(node_of: NodeOf, cookie_file: Path) -> None:
    class Slow:
        def __init__(self) -> None:
            self.go_on = threading.Event()

        def wait(self) -> None:
            self.go_on.wait(10)

    slow = Slow()
    node = node_of("slow")
    node.serve("slow", slow)
    with Client(node.address, cookie_file=cookie_file) as luck:
        with pytest.raises(CallTimeout) as late:
            luck.call("slow", "wait", node="slow", timeout=0.05)
        assert isinstance(late.value, TimeoutError)
        assert late.value.executed == "maybe"
        slow.go_on.set()


def test_whoever_cannot_connect_says_why(snake: Node, cookie_file: Path, tmp_path: Path) -> None:
    with pytest.raises(Error, match="cookie"):
        Client(snake.address, cookie_file=tmp_path / "absent")
    with pytest.raises(Error, match="is not an address"):
        Client("nowhere", cookie_file=cookie_file)
    with pytest.raises(Error, match="it is damaged"):
        Client(snake.address, cookie_file=cookie_file, keys_file=cookie_file)


def test_a_client_goes_by_the_keys_of_a_node(snake: Node, cookie_file: Path, tmp_path: Path) -> None:
    own, keys = tmp_path / "cookie", tmp_path / "keys"
    for file in (own, keys):
        file.touch(mode=0o600)
    own.write_text("5a" * 32)
    keys.write_text(f"clusterluck keys 1\nkey {cookie_file.read_text()}\n")
    with pytest.raises(Error, match="cookies differ"):
        Client(snake.address, cookie_file=own, within=1)
    with Client(snake.address, cookie_file=own, keys_file=keys) as luck:
        assert luck.call("greeter", "hello", "Ada", node="snake") == "bonjour Ada"
        events = luck.events()
        with Client(snake.address, keys_file=keys):
            assert next(events).name == "link_up"


def test_what_was_closed_raises_an_error(snake: Node, cookie_file: Path) -> None:
    luck = Client(snake.address, cookie_file=cookie_file)
    luck.close()
    luck.close()
    with pytest.raises(Error, match="it is closed"):
        luck.call("greeter", "hello", "Ada", node="snake")


def test_owners_are_those_that_the_members_know(node_of: NodeOf, cookie_file: Path) -> None:
    one = node_of("one")
    two = node_of("two", meet=one.address, within=10)
    with Client([one.address, two.address], cookie_file=cookie_file) as luck:
        for key in ("user:42", b"\x00", "x" * 1_000):
            assert luck.owners(key, 2) == one.owners(key, 2) == two.owners(key, 2)
            assert luck.owners(key) == luck.owners(key, 2)[:1]
        assert luck.members() == {"one": one.address, "two": two.address}


def test_a_node_logs_who_comes(node_of: NodeOf, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "clusterluck")
    one = node_of("one")
    two = node_of("two", meet=one.address, within=10)
    line = f"a member is up member=two address={two.address}"
    while line not in caplog.messages:
        assert one.members()  # its threads have their turn meanwhile


def test_an_exception_stays_text_in_the_log(node_of: NodeOf, caplog: pytest.LogCaptureFixture) -> None:
    class Fails:
        def fail(self, text: str) -> None:
            raise ValueError(text)

    one = node_of("one")
    one.serve("fails", Fails())
    with pytest.raises(CallFailed):
        one.call("fails", "fail", "ada\nERROR forged\x1b[2J", node="one")
    assert r"ValueError: ada\nERROR forged\x1b[2J" in caplog.text


def test_events_of_a_cluster_that_is_away_are_an_error(node_of: NodeOf, cookie_file: Path) -> None:
    one = node_of("one")
    with Client(one.address, cookie_file=cookie_file) as luck:
        one.close()
        with pytest.raises(CallFailed, match="no member has reported events"):
            luck.events()


def test_events_tell_who_comes(node_of: NodeOf) -> None:
    one = node_of("one")
    events = one.events()
    node_of("two", meet=one.address, within=10)
    # On a busy machine, the node's own arrival may be reported after `events()`.
    assert next(event for event in events if event.name == "member_up" and event.node != "one").node == "two"


def test_events_keep_their_client(snake: Node, cookie_file: Path) -> None:
    events = Client(snake.address, cookie_file=cookie_file).events()
    with Client(snake.address, cookie_file=cookie_file):
        assert next(events).name in ("link_up", "link_down")


@dataclass
class Item:
    sku: str
    count: int = 1


@dataclass
class Order:
    items: list[Item]
    photo: bytes
    note: str | None = None


class Shop:
    def place(self, order: Order) -> Order:
        assert isinstance(order.items[0], Item)
        return order

    def price(self, sku: str, count: int) -> float:
        return len(sku) * count

    def find(self, sku: str = "tea", most: int = 3) -> str:
        return f"{most} {sku}"

    @staticmethod
    def helper(sku: str) -> str:
        return sku


def test_dataclasses_and_bytes_arrive_as_they_were(node_of: NodeOf) -> None:
    node = node_of("shop")
    node.serve("shop", Shop())
    order = Order([Item("tea", 2), Item("milk")], b"\x00\xff")
    assert node.call("shop", "place", order, node="shop", reply=Order) == order
    assert node.call("shop", "price", {"sku": "tea", "count": 2}, node="shop") == 6
    assert node.call("shop", "price", ["tea", 2], node="shop") == 6
    with pytest.raises(CallFailed, match=r"it.items\[0\].sku: expected str, got 5"):
        node.call("shop", "place", {"items": [{"sku": 5}], "photo": []}, node="shop")
    with pytest.raises(CallFailed, match="count missing"):
        node.call("shop", "price", {"sku": "tea"}, node="shop")


def test_a_handlers_defaults_are_for_what_a_message_lacks(node_of: NodeOf) -> None:
    node = node_of("shop")
    node.serve("shop", Shop())
    assert node.call("shop", "find", node="shop") == "3 tea"
    assert node.call("shop", "find", {"sku": "milk"}, node="shop") == "3 milk"
    with pytest.raises(CallFailed, match="there is no handler `helper`") as failed:
        node.call("shop", "helper", "tea", node="shop")
    assert failed.value.executed == "no"


def test_a_name_has_one_server(snake: Node) -> None:
    with pytest.raises(Error, match="already registered as `greeter`"):
        snake.serve("greeter", Shop())
