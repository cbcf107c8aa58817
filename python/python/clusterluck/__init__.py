"""Stateful distributed services: call gen_servers in any language, and write them in Python.

>>> from clusterluck import Client
>>> with Client("10.0.0.11:7022") as luck:                     # doctest: +SKIP
...     luck.call("greeter", "hello", "Ada", key="user:42")
'hello Ada'
"""

from clusterluck import aio
from clusterluck._changes import ChangeBatch, Changed, ChangeReader, Feed, RowChange, RowRemoved, RowsDropped, RowSet
from clusterluck._client import Client, KeyedServer
from clusterluck._collections import Log, Map
from clusterluck._deploys import DeployCheck, Migration, Program
from clusterluck._durable import Durable, DurableServer, Registers
from clusterluck._errors import (
    AlreadyExists,
    Backlog,
    CallFailed,
    CallTimeout,
    Conflict,
    Cycle,
    DeployRefused,
    Error,
    Gap,
    IndexIncomplete,
    InputDiffers,
    NoSuchRun,
    NotFound,
    NotMigrated,
    Refused,
    RunEnded,
    RunExpired,
    RunFailed,
)
from clusterluck._events import Event
from clusterluck._handlers import constructor
from clusterluck._hosting import Retry, Turn
from clusterluck._keys import Kind
from clusterluck._node import Node
from clusterluck._operating import QueueLimits, QueueSummary, Resumed, Tally, TenantSummary
from clusterluck._queues import Queue
from clusterluck._reading import Query, Reader, StreamEvent
from clusterluck._registers import Missed, Register
from clusterluck._runs import JournalEntry, ListedRun, Overlap, PastRun, PendingOperation, Progress, RunStatus, RunSummary, ScheduleSummary
from clusterluck._tables import Table
from clusterluck._transactions import Part
from clusterluck._workflows import Run, Selection, Workflows

__all__ = [
    "AlreadyExists",
    "Backlog",
    "CallFailed",
    "CallTimeout",
    "ChangeBatch",
    "ChangeReader",
    "Changed",
    "Client",
    "Conflict",
    "Cycle",
    "DeployCheck",
    "DeployRefused",
    "Durable",
    "DurableServer",
    "Error",
    "Event",
    "Feed",
    "Gap",
    "IndexIncomplete",
    "InputDiffers",
    "JournalEntry",
    "KeyedServer",
    "Kind",
    "ListedRun",
    "Log",
    "Map",
    "Migration",
    "Missed",
    "NoSuchRun",
    "Node",
    "NotFound",
    "NotMigrated",
    "Overlap",
    "Part",
    "PastRun",
    "PendingOperation",
    "Program",
    "Progress",
    "Query",
    "Queue",
    "QueueLimits",
    "QueueSummary",
    "Reader",
    "Refused",
    "Register",
    "Registers",
    "Resumed",
    "Retry",
    "RowChange",
    "RowRemoved",
    "RowSet",
    "RowsDropped",
    "Run",
    "RunEnded",
    "RunExpired",
    "RunFailed",
    "RunStatus",
    "RunSummary",
    "ScheduleSummary",
    "Selection",
    "StreamEvent",
    "Table",
    "Tally",
    "TenantSummary",
    "Turn",
    "Workflows",
    "aio",
    "constructor",
]
