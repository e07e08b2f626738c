"""The redirected file, and the cluster that it means."""
import os
import stat

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import Any

NODE, HOSTS, USER, CA_CERT = "RQLITE_HOST", "FERROLITE_HOSTS", "RQLITE_USER", "FERROLITE_CA_CERT"
# Neither SQLite nor a load accepts this, so whatever bypasses the redirection fails. It must stay the same in every release.
NOTE = b"""This is not a database. The data is in a Ferrolite cluster, so a copy of this file is no backup.
Start Python programs that open it with: python -m ferrolite run FILE -- COMMAND
"""
# After it, the addresses of the cluster follow, each in a line.
NOTE_BYTES_MAX = 64 * 1024


class RedirectError(RuntimeError):
    """The file cannot mean the cluster."""


def url_of(address: str, scheme: str, variable: str) -> str:
    given, _, host = address.strip().rpartition("//")
    scheme, host = given.removesuffix(":") or scheme, host.rstrip("/")
    if scheme not in ("http", "https") or not host or {*"/@ ,"} & {*host}:
        # The text may contain a password.
        raise RedirectError(f"{variable} must have addresses such as http://localhost:4001")
    return f"{scheme}://{host}" if ":" in host and host.rpartition(":")[2].isdigit() else f"{scheme}://{host}:4001"


class Target:
    current: "Target | None" = None

    def __init__(self, file: "str | os.PathLike[str]", variables: "Mapping[str, str]") -> None:
        self.path = os.path.realpath(os.fsdecode(file))
        self.node, self.hosts, self.login, self.ca_file = (variables.get(name, "") for name in (NODE, HOSTS, USER, CA_CERT))

    @staticmethod
    def completed(variables: "Mapping[str, str]") -> dict[str, str]:
        """What a child needs, which may have another directory and no terminal."""
        more = {}
        if ca_file := variables.get(CA_CERT):
            if not os.access(ca_file, os.R_OK):
                raise RedirectError(f"cannot read {ca_file}, which {CA_CERT} names")
            more[CA_CERT] = os.path.abspath(ca_file)
        if (name := variables.get(USER)) and ":" not in name:
            if not os.isatty(0):
                raise RedirectError(f"{USER} must be NAME:PASSWORD if there is no terminal to ask for the password")
            import getpass
            more[USER] = f"{name}:{getpass.getpass(f'Password for {name}: ')}"
        return more

    def urls(self) -> list[str]:
        if not (self.node or self.hosts):
            raise RedirectError(f"{self.path} means a Ferrolite cluster, but neither {NODE} nor {HOSTS} is set. Source app.env, or set {NODE}=http://localhost:4001")
        scheme = "https" if self.ca_file else "http"
        urls = [url_of(it, scheme, HOSTS) for it in self.hosts.split(",") if it.strip()]
        first = url_of(self.node, scheme, NODE) if self.node or not urls else urls[0]
        # As for the shell, a node outside the list means another cluster.
        return urls[urls.index(first):] + urls[:urls.index(first)] if first in urls else [first]

    def options(self) -> "dict[str, Any]":
        """Those of the driver."""
        urls = self.urls()
        user, _, password = self.login.partition(":")
        uses_tls = all(url.startswith("https:") for url in urls)
        return {"nodes": urls, "user": user, "password": password, "ca_file": self.ca_file if uses_tls else None}

    def is_named_by(self, name: "Any") -> bool:
        try:
            return os.path.samefile(name, self.path)
        except OSError:
            return not isinstance(name, int) and os.path.realpath(os.fsdecode(name)) == self.path
        except (TypeError, ValueError):
            return False

    def content(self) -> bytes | None:
        """Enough for a note. It is None without a file."""
        try:
            if not stat.S_ISREG(os.stat(self.path).st_mode):
                raise RedirectError(f"{self.path} is not a regular file")
            with open(self.path, "rb", buffering=0) as file:
                return file.read(NOTE_BYTES_MAX)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise RedirectError(f"cannot read {self.path}: {error.strerror}") from None

    def reserve(self) -> None:
        """Puts the note where there is no file, or an empty one."""
        self.urls()
        content = self.content()
        if content:
            self.check()
        for journal in (f"{self.path}-wal", f"{self.path}-journal"):
            if os.path.exists(journal) and os.path.getsize(journal):
                raise RedirectError(f"{journal} may have data that its database lacks. Put both together, load the database, and move both aside")
        if not content:
            try:
                os.makedirs(os.path.dirname(self.path), exist_ok=True)
                # Two programs may start at once, so this neither truncates nor appends.
                with open(os.open(self.path, os.O_RDWR | os.O_CREAT | getattr(os, "O_BINARY", 0), 0o644), "r+b", buffering=0) as file:
                    if not file.read(1):
                        file.write(NOTE)
            except OSError as error:
                raise RedirectError(f"cannot create {self.path}, which keeps other programs from using an empty database: {error.strerror}") from None
            self.check()

    def check(self) -> set[str]:
        """A program that has deleted or replaced the file expects other data than the cluster's. Returns the addresses that the note lacks."""
        if not (content := self.content()):
            raise RedirectError(f"{self.path} was deleted or emptied, but the Ferrolite cluster still has its data. Drop the tables instead")
        if not content.startswith(NOTE):
            raise RedirectError(f"{self.path} has data, which the cluster may lack. Load it with: ferrolite shell '.restore {self.path}'. "
                                "That replaces the cluster's data. Then, or if the cluster is up to date, move the file aside")
        known = {*content[len(NOTE):].decode(errors="replace").split()}
        given = {url.partition("//")[2].lower().replace("127.0.0.1:", "localhost:") for url in self.urls()}
        if known and known.isdisjoint(given):
            raise RedirectError(f"{self.path} has meant the cluster at {', '.join(sorted(known))}, but the variables name {', '.join(sorted(given))}. "
                                f"For the same cluster, list both in {HOSTS}. To use another one, delete the file")
        return given - known

    def remember(self, addresses: set[str]) -> None:
        try:
            with open(self.path, "ab", buffering=0) as file:
                file.write("".join(f"{it}\n" for it in sorted(addresses)).encode())
        except OSError:
            pass  # The file may be a part of a read-only image.
