"""Drives the official Python client of the Model Context Protocol.

Usage: python client.py REVISION TARGET, where REVISION is that of the protocol, and TARGET is a URL or the path of
`weir`.

Input and output are one JSON object per line, as for client.mjs. The first line of output has the tools and the
negotiated revision. Then each line of input is a request, and gets one line with its result and its progress messages.
A request has the `uri` of a resource, or the `name` and the `arguments` of a tool.
"""

import json
import sys

import anyio
from mcp import Client, StdioServerParameters

# The client selects this revision by the mode `legacy`, and others by their dates.
LEGACY_REVISION = "2025-11-25"


def print_result(result, **extra_fields):
    fields = result.model_dump(mode="json", by_alias=True, exclude_none=True)
    print(json.dumps(fields | extra_fields), flush=True)


async def run_request(client, request):
    """Read a resource or call a tool, and print the result."""
    progress_messages = []

    async def on_progress(_step, _total, message):
        progress_messages.append(message)

    if "uri" in request:
        result = await client.read_resource(request["uri"])
    else:
        result = await client.call_tool(request["name"], request["arguments"], progress_callback=on_progress)
    print_result(result, progress=progress_messages)


async def main(revision, target):
    server = target if target.startswith("http") else StdioServerParameters(command=target, args=["mcp"])
    mode = "legacy" if revision == LEGACY_REVISION else revision

    async with Client(server, mode=mode) as client:
        print_result(await client.list_tools(), revision=client.protocol_version)
        # Reading blocks, so it runs on another thread.
        while line := await anyio.to_thread.run_sync(sys.stdin.readline):
            await run_request(client, json.loads(line))


anyio.run(main, *sys.argv[1:])
