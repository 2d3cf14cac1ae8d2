"""The address of a server, the proxy that leads to it, and the errors of a connection."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING
from urllib.parse import SplitResult, urlsplit

if TYPE_CHECKING:
    import ssl

DEFAULT_PORTS = {"http": 80, "https": 443}

LOCAL_NETWORKS = ("127.0.0.0/8", "::1", "::ffff:127.0.0.0/104", "0.0.0.0", "::")
"""Addresses that lead to this machine. A proxy would take them for its own."""


class ConnectionLost(ConnectionError):
    """The connection failed. The server may or may not have processed the request."""

    def __init__(self, message: str, hint: str | None = None) -> None:
        super().__init__(message)
        self.hint = hint
        """What to do if the retries fail too, or None for the client's general advice."""


class KeyRefreshed(ConnectionLost):
    """The request failed authentication and had no effect. It can be retried with the refreshed key."""


class Address:
    """The location of a server, and the credentials for it."""

    def __init__(self, url: str, key: str | None = None, context: ssl.SSLContext | None = None) -> None:
        parts = _parse_url(url)
        if parts is None:
            raise ValueError(f"expected a server URL such as http://127.0.0.1:3000 in weir.connect, found {url!r}")
        # A key that was read from a file ends with a newline.
        key = key and key.strip()
        if key and not (key.isascii() and key.isprintable()):
            raise ValueError(
                "the API key or token in weir.connect or WEIR_KEY must be printable ASCII; "
                "remove any line break or stray character"
            )

        self.key = key
        self.was_key_accepted = False
        """Whether any request with this key has succeeded."""
        self.context = context

        self.uses_tls = parts.scheme == "https"
        self.host, self.port = host_and_port(parts)
        self.path = parts.path.rstrip("/")
        self.url = _origin(parts) + self.path

        self.proxy = _find_proxy(parts)
        self.route = f"{self.url} through the proxy {_origin(self.proxy)}" if self.proxy else self.url
        """The server and its proxy, for messages. It contains no password."""


def host_and_port(url: SplitResult) -> tuple[str, int]:
    return url.hostname or "", url.port or DEFAULT_PORTS[url.scheme]


def _parse_url(url: str) -> SplitResult | None:
    """Parse an HTTP or HTTPS URL, whose scheme is optional. Return None for anything else."""
    with suppress(ValueError):
        parts = urlsplit(url if "://" in url else f"http://{url}")
        if parts.scheme in DEFAULT_PORTS and all(host_and_port(parts)):
            return parts
    return None


def _origin(url: SplitResult) -> str:
    return f"{url.scheme}://{url.netloc.rpartition('@')[2]}"


def _find_proxy(server: SplitResult) -> SplitResult | None:
    """Return the proxy that the environment variables select for `server`, or None for a direct connection."""
    # Imported here, because it loads `ssl` and `email`, which a program without a server does not need.
    from urllib.request import getproxies_environment, proxy_bypass

    # `getproxies` would also ask macOS for its settings, which can crash a forked process.
    proxies = getproxies_environment()
    scheme = server.scheme if server.scheme in proxies else "all"
    host, port = host_and_port(server)
    if scheme not in proxies or host.rstrip(".").rpartition(".")[2] == "localhost":
        return None

    # `proxy_bypass` compares names only, but NO_PROXY often has ranges such as 10.0.0.0/8.
    networks = (*LOCAL_NETWORKS, *proxies.get("no", "").split(","))
    if proxy_bypass(f"{host}:{port}") or any(_is_in_network(host, network) for network in networks):
        return None

    proxy = _parse_url(proxies[scheme])
    if proxy is None:
        # The value is not shown, because it may contain a password.
        raise ValueError(
            f"expected an HTTP or HTTPS URL such as http://proxy.example:3128 in {scheme.upper()}_PROXY; "
            f"correct it, or add {host} to NO_PROXY to connect directly"
        )
    return proxy


def _is_in_network(host: str, network: str) -> bool:
    try:
        return ip_address(host) in ip_network(network.strip(), strict=False)
    except ValueError:
        return False  # One of them is a name.
