"""A client for Holdfast: locks, elections, config and watches, with failover and safe retries."""

from ._async import AsyncClient, AsyncLeadership, AsyncLock, AsyncSession
from ._blocking import Client, Leadership, Lock, Session, Watch
from ._errors import (
    ClosedError,
    CompactedError,
    ConfigError,
    HistoryChangedError,
    HoldfastError,
    InvalidRequestError,
    LockHeldError,
    LockLostError,
    OutcomeUnknownError,
    ProblemError,
    ProtocolError,
    RevisionMismatchError,
    SetupError,
    StaleTokenError,
    UnreachableError,
    WaitTimeoutError,
)
from ._live import AsyncLiveConfig, LiveConfig
from ._snapshot import ConfigSnapshot
from ._txn import Compare, Delete, Get, Put, TxnResult
from ._values import Change, Guard, Item, Leader, WatchEvent
from ._watch import AsyncWatch

__all__ = [
    "AsyncClient", "AsyncLeadership", "AsyncLiveConfig", "AsyncLock", "AsyncSession", "AsyncWatch", "Change", "Client",
    "ClosedError", "CompactedError", "Compare", "ConfigError", "ConfigSnapshot", "Delete", "Get", "Guard",
    "HistoryChangedError", "HoldfastError", "InvalidRequestError", "Item", "Leader", "Leadership", "LiveConfig", "Lock",
    "LockHeldError", "LockLostError", "OutcomeUnknownError", "ProblemError", "ProtocolError", "Put",
    "RevisionMismatchError", "Session", "SetupError", "StaleTokenError", "TxnResult", "UnreachableError",
    "WaitTimeoutError", "Watch", "WatchEvent",
]  # fmt: skip
