"""Drives the official Python client, like client.mjs."""

import json
import sys

import anyio
from mcp import Client, StdioServerParameters


def print_result(result, **fields):
    print(json.dumps(result.model_dump(mode="json", by_alias=True, exclude_none=True) | fields), flush=True)


async def main(revision, target):
    server = target if target.startswith("http") else StdioServerParameters(command=target, args=["mcp"])
    async with Client(server, mode="legacy" if revision == "2025-11-25" else revision) as client:
        print_result(await client.list_tools(), revision=client.protocol_version)
        while line := await anyio.to_thread.run_sync(sys.stdin.readline):
            call = json.loads(line)
            progress = []

            async def on_progress(_step, _total, message, progress=progress):
                progress.append(message)

            if "uri" in call:
                result = await client.read_resource(call["uri"])
            else:
                result = await client.call_tool(call["name"], call["arguments"], progress_callback=on_progress)
            print_result(result, progress=progress)


anyio.run(main, *sys.argv[1:])
