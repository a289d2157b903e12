"""An event loop without sockets and threads, whose time jumps to the next timer."""

import asyncio
import contextvars


class VirtualLoop(asyncio.BaseEventLoop):
    def __init__(self):
        super().__init__()
        self._now = 0.0
        self._selector = self
        self._readers = {}  # by identity, because some simulated sockets have no hash

    def time(self):
        return self._now

    def advance(self, seconds):
        """Return a future that is done *seconds* later."""
        later = self.create_future()
        self.call_later(seconds, lambda: later.cancelled() or later.set_result(None))
        return later

    def select(self, timeout):
        assert timeout is not None, "all tasks wait for each other"
        self._now += timeout
        return []

    def run_in_executor(self, _executor, function, *arguments):
        done = self.create_future()
        done.set_result(function(*arguments))
        return done

    def _process_events(self, _events):
        pass

    def _write_to_self(self):
        pass

    def add_reader(self, sock, callback, *arguments):
        self._readers[id(sock)] = callback, arguments, contextvars.copy_context()

    def remove_reader(self, sock):
        self._readers.pop(id(sock), None)

    def wake(self, sock):
        """Call the reader of the simulated socket *sock*."""
        if reader := self._readers.get(id(sock)):
            callback, arguments, context = reader
            context.run(callback, *arguments)
