"""The benchmark's Python caller. See main.py for what it prints."""

import signal
import sys
import time

import shoal

service = shoal.follow(sys.argv[1])
calls, began = 0, time.perf_counter()
while time.perf_counter() - began < 1:
    service.call(lambda *_: None, timeout=1)
    calls += 1
print((time.perf_counter() - began) * 1e3 / calls, flush=True)
signal.pause()
