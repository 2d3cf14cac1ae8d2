"""The client of a shared server, which :func:`weir.connect` returns."""

from weir._certificates import Certificate
from weir._directory import SessionInfo
from weir._feeds import Feed, FeedCursor, FeedInfo
from weir._remote import RemoteLive
from weir._reports import Agent, Aggregation
from weir._server import Server

__all__ = [
    "Server",
    "RemoteLive",
    "SessionInfo",
    "Feed",
    "FeedCursor",
    "FeedInfo",
    "Certificate",
    "Agent",
    "Aggregation",
]
