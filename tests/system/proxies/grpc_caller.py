"""`grpc_caller.py PORT COUNT` calls instance.py through a proxy, and prints each call's upstream connection.

It is a process of its own, because gRPC's threads stay in the network namespace in which they started.
"""

from __future__ import annotations

import sys

import grpc

if __name__ == "__main__":
    with grpc.insecure_channel(f"127.0.0.1:{sys.argv[1]}") as channel:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/test/Peer")
        for _ in range(int(sys.argv[2])):
            print(call(b"", timeout=30).decode())
