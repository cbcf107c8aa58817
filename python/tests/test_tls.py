"""Clusters that ask for certificates."""

import asyncio
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from clusterluck import Client, Error, aio
from conftest import Greeter, NodeOf

pytestmark = pytest.mark.skipif(not shutil.which("openssl"), reason="certificates are made by `openssl`")


@pytest.fixture(scope="module")
def folders(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Those of `ash`, `birch`, `cedar` and `operator`, made as the guide says."""
    page = (Path(__file__).parent.parent.parent / "docs/pages/security.md").read_text()
    (commands,) = re.findall(r"^```sh\n(openssl req .*?)^```$", page, re.MULTILINE | re.DOTALL)
    folders = tmp_path_factory.mktemp("tls")
    subprocess.run(["sh", "-ec", commands], cwd=folders, check=True)
    return folders


def test_nodes_and_clients_show_their_certificates(node_of: NodeOf, cookie_file: Path, folders: Path) -> None:
    ash = node_of("ash", tls=folders / "ash")
    ash.serve("greeter", Greeter())
    with Client(ash.address, cookie_file=cookie_file, tls=str(folders / "operator")) as luck:
        assert luck.call("greeter", "hello", "Ada", node="ash") == "bonjour Ada"

    async def main() -> None:
        client = aio.Client(ash.address, cookie_file=cookie_file, tls=folders / "operator")
        birch = aio.Node("birch", meet=ash.address, cookie_file=cookie_file, tls=folders / "birch", within=10)
        async with client, birch:
            for caller in (client, birch):
                assert await caller.call("greeter", "hello", "Bob", node="ash") == "bonjour Bob"

    asyncio.run(main())


def test_a_missing_or_wrong_certificate_is_named(node_of: NodeOf, cookie_file: Path, folders: Path) -> None:
    ash = node_of("ash", tls=folders / "ash")
    with pytest.raises(Error, match="TLS"):
        Client(ash.address, cookie_file=cookie_file, within=1)
    with pytest.raises(Error, match="absent"):
        Client(ash.address, cookie_file=cookie_file, tls=folders / "absent")
    with pytest.raises(Error, match="birch"):
        node_of("birch", tls=folders / "cedar")
