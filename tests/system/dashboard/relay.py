"""A relay between sockets, which records requests and can lose a reply."""

import contextlib
import socket
import threading


class Relay:
    """Forwards the connections of `listener` to the sockets that `connect` returns."""

    def __init__(self, testbed, listener, connect):
        self.requests = b""
        # If set, the next connection that sends these bytes is closed when its reply arrives.
        self.lose_reply_to = None
        testbed.enter_context(listener)
        testbed.callback(listener.shutdown, socket.SHUT_RDWR)
        self._start(self._accept, listener, connect)

    @staticmethod
    def _start(function, *arguments):
        def run():
            with contextlib.suppress(OSError):
                function(*arguments)

        threading.Thread(target=run, daemon=True).start()

    def _accept(self, listener, connect):
        while True:
            ends = listener.accept()[0], connect(), threading.Event()
            self._start(self._forward_requests, *ends)
            self._start(self._forward_replies, *ends)

    def _forward_requests(self, client, server, is_doomed):
        while data := client.recv(1 << 16):
            self.requests += data
            if self.lose_reply_to and self.lose_reply_to in data:
                self.lose_reply_to = None
                is_doomed.set()
            server.sendall(data)
        server.shutdown(socket.SHUT_WR)

    def _forward_replies(self, client, server, is_doomed):
        with client, server:
            while (data := server.recv(1 << 16)) and not is_doomed.is_set():
                client.sendall(data)
            client.shutdown(socket.SHUT_RDWR)
