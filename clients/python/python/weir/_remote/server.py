"""Connections to a server, which offers the API of this package and shares live systems between processes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, NoReturn

from weir._arrays import DenseLike, MatrixLike, VectorLike, is_complex
from weir._errors import InvalidOption, PermissionDenied, QuotaExceeded, ServerBusy, ServerError
from weir._live.complex import open_system, solve_system
from weir._live.definition import edge_definition, matrix_definition
from weir._live.inputs import Input, as_quorum
from weir._live.names import EndsLike, GroundLike, LimitsLike, NamesLike
from weir._live.outputs import Output
from weir._remote.alarms import AlarmVersions, alarm_options
from weir._remote.backend import RemoteLive
from weir._remote.client import DEFAULT_RETRY_TIMEOUT, Client, Key
from weir._remote.directory import SessionInfo, create, delete_session, list_sessions, open_existing
from weir._remote.feeds import Feed, FeedInfo, list_feeds
from weir._remote.http import ConnectionLost
from weir._remote.reports import Aggregation, encode_key, to_milliseconds
from weir._remote.solve import solve_once
from weir._solve import (
    Method,
    Options,
    Preconditioner,
    Solution,
    as_finite_float,
    build_options,
    reject_unknown_options,
)

if TYPE_CHECKING:
    import ssl


class Server(Client):
    """A client for a weir server, as returned by :func:`connect`. As a context manager, it calls `close`."""

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def solve(
        self,
        A: MatrixLike,
        b: VectorLike,
        *,
        x0: VectorLike | None = None,
        method: Method = "hybrid",
        preconditioner: Preconditioner | None = None,
        tolerance: float = 1e-8,
        max_iterations: int | None = None,
        time_budget: float | None = None,
        restart: int | None = None,
        damping: float | None = None,
        max_memory: int | None = None,
        **unknown_options: NoReturn,
    ) -> Solution:
        """Solve ``A x = b`` on this server. See :func:`weir.solve`; this method can also raise :class:`ServerError`.

        Unlike :func:`weir.solve`, the server switches methods if the requested one diverges, stagnates or breaks down.
        :attr:`Solution.method` is the one that succeeded.
        """
        reject_unknown_options(self.solve, unknown_options)
        options = build_options(
            method, preconditioner, tolerance, max_iterations, time_budget, restart, damping, max_memory
        )
        return solve_system(lambda A, b, x0: solve_once(self, A, b, x0, options), A, b, x0)

    def live(
        self,
        A: MatrixLike,
        b: VectorLike,
        *,
        x0: VectorLike | None = None,
        labels: NamesLike | None = None,
        inputs: Iterable[Input] | None = None,
        outputs: Iterable[Output] | None = None,
        name: str | None = None,
        feeds: str | Iterable[str] = (),
        aggregation: Aggregation | None = None,
        min_reporters: int | None = None,
        agent_time_to_live: float | None = None,
        certified: bool = False,
        alarm_versions: AlarmVersions | None = None,
        alarm_dead_band: float | None = None,
        alarm_delay: float | None = None,
        method: Method = "hybrid",
        preconditioner: Preconditioner | None = None,
        tolerance: float = 1e-8,
        update_tolerance: float = 1e-4,
        max_iterations: int | None = None,
        restart: int | None = None,
        damping: float | None = None,
        max_memory: int | None = None,
        **unknown_options: NoReturn,
    ) -> RemoteLive:
        """Open a live system on this server. See :func:`weir.live` for the other parameters.

        Parameters
        ----------
        name : str, optional
            Makes the system persistent: it stays on the server until :meth:`RemoteLive.delete` is called, and other
            clients can :meth:`open` it. If the name exists and was created with the same arguments, that system is
            returned, with all of its updates. A name has up to 64 letters, digits, ``_``, ``.`` and ``-``, and begins
            with a letter or digit. By default the system is deleted when it is closed.
        feeds : str or iterable of str, optional
            Names of up to 8 feeds whose later updates the system applies; see :meth:`feed`. The system is then shared.
        aggregation : {"weighted_average", "sum", "median", "trimmed_mean", "last"}, optional
            How the values of :meth:`RemoteLive.report` are combined. Default is ``"median"``.
        min_reporters : int, optional
            How many active agents must report an input or an entry of ``b`` before it follows them. By default, the
            quorum follows from the agents that it has had.
        agent_time_to_live : float, optional
            Seconds of silence after which an agent expires and its values are withdrawn. By default, none expires.
        certified : bool, optional
            Whether the server's validators follow the system, which :meth:`RemoteLive.certificate` requires.
        alarm_versions : {"all", "latest"}, optional
            Which versions are checked for :meth:`RemoteLive.alarms`. With ``"latest"``, waiting updates are solved
            together, which is faster but can miss a brief violation. Default is ``"all"``.
        alarm_dead_band : float, optional
            In the alarms, a violated output stays violated until it is this far inside its limits, in its own units.
            Default is 0.
        alarm_delay : float, optional
            Seconds for which a new state must last before it becomes an alarm, up to 3,600. Default is 0.

        Raises
        ------
        SessionExists
            If `name` was created with a different system or different options.
        ServerError
            If the server is unreachable or rejects the request.
        """
        reject_unknown_options(self.live, unknown_options)
        options = build_options(method, preconditioner, tolerance, max_iterations, None, restart, damping, max_memory)
        options["update_tolerance"] = as_finite_float("update_tolerance", update_tolerance)
        options |= alarm_options(alarm_versions, alarm_dead_band, alarm_delay)
        shared = _sharing_options(feeds, aggregation, min_reporters, agent_time_to_live, certified)
        if (name is not None or shared) and (is_complex(A) or is_complex(b)):
            detail = "a complex system cannot be shared or certified, because the server stores only its real form"
            raise InvalidOption(detail, "invalid_request", "omit name, feeds, aggregation and certified")
        definition, b = matrix_definition(A, b, labels, inputs, outputs)
        return open_system(lambda A, b, x0: create(self, name, A, b, x0, options | shared, definition), A, b, x0)

    def network(
        self,
        from_: EndsLike,
        to: EndsLike,
        weight: DenseLike,
        b: DenseLike,
        *,
        ground: GroundLike = None,
        shift: DenseLike = 0.0,
        offset: DenseLike = 0.0,
        limit: LimitsLike = None,
        min: LimitsLike = None,
        max: LimitsLike = None,
        edge_names: NamesLike | None = None,
        labels: NamesLike | None = None,
        inputs: Iterable[Input] | None = None,
        outputs: Iterable[Output] | None = None,
        name: str | None = None,
        feeds: str | Iterable[str] = (),
        aggregation: Aggregation | None = None,
        min_reporters: int | None = None,
        agent_time_to_live: float | None = None,
        certified: bool = False,
        alarm_versions: AlarmVersions | None = None,
        alarm_dead_band: float | None = None,
        alarm_delay: float | None = None,
        method: Method = "hybrid",
        preconditioner: Preconditioner | None = None,
        tolerance: float = 1e-8,
        update_tolerance: float = 1e-4,
        max_iterations: int | None = None,
        max_memory: int | None = None,
        **unknown_options: NoReturn,
    ) -> RemoteLive:
        """Open a network on this server. See :func:`weir.network` and :meth:`live` for the parameters."""
        reject_unknown_options(self.network, unknown_options)
        options = build_options(method, preconditioner, tolerance, max_iterations, None, None, None, max_memory)
        options["update_tolerance"] = as_finite_float("update_tolerance", update_tolerance)
        options |= alarm_options(alarm_versions, alarm_dead_band, alarm_delay)

        definition, b = edge_definition(
            (from_, to), weight, b, ground, (shift, offset), (limit, min, max), edge_names, labels, inputs, outputs
        )
        return create(
            self,
            name,
            None,
            b,
            None,
            options | _sharing_options(feeds, aggregation, min_reporters, agent_time_to_live, certified),
            definition,
        )

    def feed(self, name: str) -> Feed:
        """Return a publisher for the feed `name`, whose updates reach every system that has it in its `feeds`.

        A name has up to 64 letters, digits, ``_``, ``.`` and ``-``. The feed is created on first use.
        """
        return Feed(self, name)

    def feeds(self) -> list[FeedInfo]:
        """List the feeds of the caller's tenant, ordered by name."""
        return list_feeds(self)

    def register_agent(self, agent: str, public_key: bytes | str) -> None:
        """Register the Ed25519 key that verifies the signed reports of `agent`: 32 bytes, or hexadecimal text."""
        registration = {"node_id": agent, "public_key": encode_key(public_key)}
        self.retry(lambda: self.request_json("POST", "swarm/join", registration))

    def open(self, name: str) -> RemoteLive:
        """Open a live system that already exists on this server, to read and update it.

        Parameters
        ----------
        name : str
            The name of the session, or the :attr:`RemoteLive.session_id` of an unnamed one.

        Returns
        -------
        RemoteLive
            The live system. Closing it leaves the session on the server.

        Raises
        ------
        SessionNotFound
            If there is no such live session.
        SessionEnded
            If the session has ended.

        Notes
        -----
        The result is bound to the session that has the name now. If that session is deleted, it raises
        :class:`SessionEnded`, even if the name has been used again.

        A client without the ``read`` permission, such as a meter, can call :meth:`Live.replace`, and :meth:`Live.add`
        and :meth:`Live.set` with non-negative indices. It cannot look up the session, so it is bound only to `name`.
        """
        return open_existing(self, name)

    def sessions(self) -> list[SessionInfo]:
        """List the sessions of the caller's tenant on all nodes, ordered by name, with ended ones last.

        Raises
        ------
        ServerError
            If a node or the store does not respond within the retry timeout, so that the list would be incomplete.
        """
        return list_sessions(self)

    def delete(self, name: str) -> None:
        """Delete the session that has this name or internal ID, in any state. Do nothing if there is none."""
        delete_session(self, name)


def _sharing_options(
    feeds: str | Iterable[str],
    aggregation: Aggregation | None,
    min_reporters: int | None,
    agent_time_to_live: float | None,
    certified: bool,
) -> Options:
    followed = [feeds] if isinstance(feeds, str) else list(feeds)
    options: Options = {"feeds": followed, "cost_aggregation": aggregation, "swarm_enabled": bool(certified)}
    options = {option: value for option, value in options.items() if value}
    if min_reporters is not None:
        options["min_reporters"] = as_quorum(min_reporters)
    if agent_time_to_live is not None:
        options["agent_time_to_live_ms"] = to_milliseconds("agent_time_to_live", agent_time_to_live)
    return options


def connect(
    url: str,
    key: Key | None = None,
    *,
    retry_timeout: float = DEFAULT_RETRY_TIMEOUT,
    context: ssl.SSLContext | None = None,
) -> Server:
    """Connect to a server, whose methods ``solve`` and ``live`` work like the functions of this package.

    Parameters
    ----------
    url : str
        HTTP or HTTPS URL of the server, optionally with a path, such as ``"http://weir.example:3000"``. Redirects are
        not followed. ``HTTP_PROXY``, ``HTTPS_PROXY``, ``ALL_PROXY`` and ``NO_PROXY`` apply, unless the host is
        ``localhost`` or a loopback address.
    key : str or callable, optional
        An API key created by ``weir key``, a token, or a function without arguments that returns the current one. The
        function is called immediately, and again when the server stops accepting the token. Operations in progress
        continue with the new token.
    retry_timeout : float, optional
        Seconds to keep retrying while the server is unreachable, overloaded or rate limiting this client. It does not
        limit the duration of a solve. Default is 60.
    context : ssl.SSLContext, optional
        TLS configuration, such as ``ssl.create_default_context(cafile="ca.pem")``. By default, the system's CA
        certificates or those in ``SSL_CERT_FILE`` are trusted.

    Returns
    -------
    Server
        The client for that server. :func:`weir.solve` and :func:`weir.live` continue to run in this process.

    Raises
    ------
    AuthenticationError
        If the server requires authentication, and `key` is missing or invalid.
    ServerError
        If the server is unreachable.
    """
    server = Server(url, key, retry_timeout, context)
    try:
        # Without retries, so that a mistyped URL fails immediately.
        server.request_json("GET", "status")
    except (ServerBusy, PermissionDenied, QuotaExceeded) as error:
        # The server is reachable, unless the response is a proxy's own, such as 502 for a host that it cannot find.
        address = server.address()
        if address.proxy and not address.uses_tls and not error.reason:
            hint = "check the URL in weir.connect, or add its host to NO_PROXY to connect directly"
            raise ServerError(f"cannot connect to {address.route}: {error}", "unreachable", hint) from error
    except ConnectionLost as error:
        hint = "check that the server is running, and the scheme, host and port of the URL in weir.connect"
        if server.address().proxy:
            hint = f"check the URL and the password of the proxy in HTTP_PROXY or HTTPS_PROXY; then {hint}"
        raise ServerError(str(error), "unreachable", hint) from error
    return server
