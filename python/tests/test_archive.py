"""A node backs its store up continuously."""

import time
from pathlib import Path

import pytest

from conftest import NodeOf


def test_a_node_uploads_to_its_archive(node_of: NodeOf, tmp_path: Path) -> None:
    archive, deadline = tmp_path / "archive", time.monotonic() + 60
    archive.mkdir()
    node_of("one", data_dir=tmp_path / "data", durable="one", shards=1, archive=archive)
    while not list(archive.glob("*/image-*")):
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_a_mistaken_archive_is_refused_without_its_secret(node_of: NodeOf, tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="invalid archive") as refusal:
        node_of("one", data_dir=tmp_path, durable="one", archive="s3://key:hunter2@bucket")
    assert "hunter2" not in str(refusal.value)
