"""Puts a request back into the state in which the middleware got it."""
import io
import os
import tempfile
from collections import OrderedDict
from typing import IO, Any

from django.conf import settings
from django.contrib.messages.storage.base import BaseStorage
from django.contrib.sessions.backends.base import SessionBase
from django.db.models.base import Model, ModelState
from django.http import HttpRequest, HttpResponseBase
from django.utils.functional import LazyObject

# The attributes of these are restored too. Other objects may be shared with other requests.
OF_REQUEST = (SessionBase, BaseStorage, LazyObject, Model, ModelState)
PLAIN = {str, bool, int, type(None)}


class Snapshot:
    """It refills containers in place, because other middleware and lazy objects hold references to them."""

    def __init__(self, request: HttpRequest) -> None:
        self.request = request
        self.body: Recorded | Rewound | None = None
        if stream := vars(request).get("_stream"):
            self.body = vars(request)["_stream"] = Rewound(stream) if hasattr(stream, "seekable") and stream.seekable() else Recorded(stream)
        self.files = vars(request).get("_files")
        self.uploads = [(it, None if it.closed else it.tell()) for _, files in self.files.lists() for it in files] if self.files else []
        # Its values belong to the web server, so they are not searched.
        self.contents: dict[int, tuple[Any, Any]] = {id(request.META): (request.META, request.META.copy())}
        self.keep(vars(request))

    def keep(self, root: object) -> None:
        waiting: list[Any] = [root]
        while waiting:
            # `isinstance` would evaluate a lazy object.
            kind = type(value := waiting.pop())
            if kind in PLAIN or id(value) in self.contents:
                continue
            if issubclass(kind, dict):
                self.contents[id(value)] = value, dict(dict.items(value))
                waiting += dict.values(value)
            elif kind in (list, set):
                self.contents[id(value)] = value, list(value)
                waiting += value
            elif issubclass(kind, OF_REQUEST):
                waiting.append(object.__getattribute__(value, "__dict__"))

    def is_restorable(self) -> bool:
        """A storage moves the temporary file of a large upload."""
        return not any(it.closed or (hasattr(it, "temporary_file_path") and not os.path.exists(it.temporary_file_path())) for it, _ in self.uploads)

    def restore(self) -> None:
        if vars(self.request).get("_files") is not self.files:
            HttpRequest.close(self.request)
        for container, content in self.contents.values():
            if isinstance(container, list):
                container[:] = content
            elif isinstance(container, set):
                container.intersection_update(content)
                container.update(content)
            else:
                refill(container, content)
        for upload, position in self.uploads:
            upload.seek(position)
        if self.body:
            self.body.rewind()

    def forget_body(self) -> None:
        if isinstance(self.body, Recorded):
            self.body.is_recording = False

    def close(self) -> None:
        if isinstance(self.body, Recorded) and self.body.copy:
            self.body.copy.close()
            self.body.copy = None


def refill(container: dict[Any, Any], content: dict[Any, Any]) -> None:
    """It leaves alone what has not changed. A `QueryDict` refuses its own methods, but an `OrderedDict` needs them."""
    kind: Any = OrderedDict if isinstance(container, OrderedDict) else dict
    for key in dict.keys(container) - content.keys():
        kind.__delitem__(container, key)
    for key, value in content.items():
        if dict.get(container, key, content) is not value:
            kind.__setitem__(container, key, value)


def close_parts(response: HttpResponseBase) -> None:
    """`close()` would also signal the end of the request."""
    for close in vars(response)["_resource_closers"]:
        close()


class Rewound:
    """A body that the server has stored. Django would close it after reading it."""

    def __init__(self, stream: IO[bytes]) -> None:
        self.stream = stream
        self.start = stream.tell()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stream, name)

    def rewind(self) -> None:
        self.stream.seek(self.start)

    def close(self) -> None:
        pass


class Recorded(io.IOBase):
    """A body that arrives once. Each attempt parses it anew, and so gets uploads that no other has read, moved or closed."""

    def __init__(self, stream: IO[bytes]) -> None:
        self.stream = stream
        self.copy: IO[bytes] | None = None
        self.is_recording = True

    def read(self, size: int | None = -1, /) -> bytes:
        return self.take("read", size)

    def readline(self, size: int | None = -1, /) -> bytes:
        return self.take("readline", size)

    def take(self, how: str, size: int | None) -> bytes:
        size = -1 if size is None else size
        known: bytes = getattr(self.copy, how)(size) if self.copy else b""
        if len(known) == size or (how == "readline" and known.endswith(b"\n")):
            return known
        new: bytes = getattr(self.stream, how)(size - len(known) if size > 0 else size)
        if new and self.is_recording:
            self.copy = self.copy or tempfile.SpooledTemporaryFile(  # noqa: SIM115
                settings.FILE_UPLOAD_MAX_MEMORY_SIZE, dir=settings.FILE_UPLOAD_TEMP_DIR)
            self.copy.write(new)
        return known + new

    def rewind(self) -> None:
        if self.copy:
            self.copy.seek(0)

    def close(self) -> None:
        pass
