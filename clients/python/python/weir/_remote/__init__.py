"""The client of a server: HTTP, sessions, feeds, agents and certificates."""
