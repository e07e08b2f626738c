"""What can happen to the process around the driver: a fork, the patches of gevent or eventlet, and signals."""
import os
import signal
import socket
import threading
from collections.abc import Hashable
from types import FrameType

# `inspect.CO_VARARGS`. That module is slow to import.
HAS_VARARGS = 4


def runtime() -> tuple[int, Hashable, Hashable]:
    """Locks, threads and sockets are of no use once this value has changed. A hook would miss the forks that uWSGI makes in C."""
    return os.getpid(), socket.socket, threading.get_ident


def has_greenlets() -> bool:
    return socket.socket.__module__ != "socket"


def reraise_interruption(error: BaseException) -> None:
    """Raises the error if it comes from the application. A signal handler may raise any class anywhere, so only the traceback tells."""
    # `gevent.Timeout` throws the application's exception without a handler.
    if isinstance(error, TimeoutError) and error.errno is None and error.args != ("timed out",):
        raise error
    entry = error.__traceback__
    while entry := entry and entry.tb_next:
        if is_signal_handler(entry.tb_frame):
            raise error


def is_signal_handler(frame: FrameType) -> bool:
    """A handler may have uninstalled itself, so it is known by its argument, the interrupted frame, unless it has deleted that."""
    code, values = frame.f_code, frame.f_locals
    count = code.co_argcount + code.co_kwonlyargcount
    names, rest = code.co_varnames[:count], code.co_varnames[count] if code.co_flags & HAS_VARARGS else None
    if any(name not in values for name in [*names, rest] if name):
        return any(getattr(signal.getsignal(number), "__code__", None) is frame.f_code for number in signal.valid_signals())
    arguments = [values[name] for name in names]
    if rest and isinstance(values[rest], tuple):
        arguments += values[rest]
    return any(isinstance(it, FrameType) for it in arguments)
