"""Takes the lock /job with kazoo's defaults, prints a line, and holds it until SIGINT. Exits with 1 if it loses its session."""

import os
import sys
import threading

from kazoo.client import KazooClient, KazooState


def exit_if_lost(state):
    if state == KazooState.LOST:
        os._exit(1)


client = KazooClient(hosts=sys.argv[1])
client.start()
client.add_listener(exit_if_lost)
with client.Lock("/job"):
    print("held", flush=True)
    try:
        threading.Event().wait()
    except KeyboardInterrupt:
        pass
