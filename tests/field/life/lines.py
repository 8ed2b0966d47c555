"""The line between an edge and the core: a TCP relay that comes and goes."""

import random
import select
import socket
import threading
from contextlib import suppress

from findings import background
from servers import HOST, free_port

UP_SECONDS = (20, 120)
DOWN_SECONDS = (5, 90)


class Line:
    """Has one port for each place in the list `nodes`, so a new node takes over the port of the node it replaces."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.is_cut = False
        # A silent line keeps its connections open and delivers their bytes late.
        self.is_passing = threading.Event()
        self.is_passing.set()
        self.outages = 0
        self.urls = []
        for place in range(len(nodes)):
            port = free_port()
            self.urls.append(f"https://{HOST}:{port}")
            background(self.accept, socket.create_server((HOST, port)), place)
        random.shuffle(self.urls)

    def come_and_go(self, ended):
        """Returns with the line up, when the event `ended` is set."""
        while not ended.wait(random.uniform(*UP_SECONDS)):
            self.outages += 1
            if random.random() < 0.5:
                self.is_cut = True
            else:
                self.is_passing.clear()
            ended.wait(random.uniform(*DOWN_SECONDS))
            self.is_cut = False
            self.is_passing.set()

    def accept(self, listener, place):
        while True:
            background(self.relay, listener.accept()[0], place)

    def relay(self, edge, place):
        with suppress(OSError), edge, socket.create_connection((HOST, self.nodes[place].port)) as node:
            other = {edge: node, node: edge}
            for end in other:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for source in select.select(list(other), [], [])[0]:
                    self.is_passing.wait()
                    data = source.recv(1 << 16)
                    if self.is_cut or not data:
                        return
                    other[source].sendall(data)
