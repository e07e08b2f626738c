"""Makes one file name mean a cluster for `sqlite3`, in this process and its children.

Each feature of `sqlite3` works, or fails when it would have mattered. Every child imports this module and `target`, so they import
nothing that Python has not loaded already. `classes` follows with `sqlite3`, and the driver with the first connection to the file.
"""
import os
import sys

from .target import RedirectError, Target

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from importlib.machinery import ModuleSpec
    from types import ModuleType
    from typing import Any

VARIABLE = "FERROLITE_REDIRECT"
STARTUP = os.path.join(os.path.dirname(os.path.abspath(__file__)), "startup")


def redirect(file: "str | os.PathLike[str]") -> None:
    """From now on, `sqlite3` opens the cluster that the environment names in place of the file, also in child processes.

    Call it before the program imports anything that uses `sqlite3`. It raises RuntimeError if the file has data.
    """
    install(pass_on(file))


def pass_on(file: "str | os.PathLike[str]") -> Target:
    """Reserves the file, and sets the variables for child processes."""
    if os.fspath(file) in ("", ":memory:") or os.fsdecode(file).startswith("file:"):
        raise RedirectError(f"expected the path of a file, not {file!r}")
    if Target.current and not Target.current.is_named_by(file):
        raise RedirectError(f"{Target.current.path} is redirected already, and a cluster has only one database")
    os.environ.update(Target.completed(os.environ))
    target = Target(file, os.environ)
    target.reserve()
    others = [it for it in os.environ.get("PYTHONPATH", "").split(os.pathsep) if it != STARTUP] if os.environ.get("PYTHONPATH") else []
    os.environ.update({VARIABLE: target.path, "PYTHONPATH": os.pathsep.join([STARTUP, *others])})
    return target


def inherit() -> None:
    if path := os.environ.get(VARIABLE):
        install(Target(path, os.environ))


def install(target: Target) -> None:
    is_first = not Target.current
    Target.current = target
    if is_first:
        sys.meta_path.insert(0, Patcher())
        for name, patch in PATCHES.items():
            if name in sys.modules:
                patch(sys.modules[name])


def patch_sqlite3(module: "ModuleType") -> None:
    from . import classes

    vars(module).update(connect=classes.connect, Connection=classes.Connection, Cursor=classes.Cursor, Row=classes.Row)


def patch_shutil(module: "ModuleType") -> None:
    """A program that backs up or restores its database by copying must learn of that now, and not when the copy is needed."""
    def copyfile(src: "Any", dst: "Any", **options: "Any") -> "Any":
        if (target := Target.current) and (target.is_named_by(src) or target.is_named_by(dst)):
            raise module.Error(f"cannot copy {src} to {dst}: the data of {target.path} is in a Ferrolite cluster. Use backup() or the cluster's backups")
        return original(src, dst, **options)

    original = module.copyfile
    vars(module)["copyfile"] = copyfile


PATCHES: "dict[str, Callable[[ModuleType], None]]" = {"sqlite3.dbapi2": patch_sqlite3, "sqlite3": patch_sqlite3, "shutil": patch_shutil}


class Patcher:
    """Patches modules as soon as they are imported."""

    def __init__(self) -> None:
        # Another finder may ask all others too.
        self.sought: set[str] = set()

    def find_spec(self, name: str, path: "Any" = None, target: "Any" = None) -> "ModuleSpec | None":
        def run_and_patch(module: "ModuleType") -> None:
            run(module)
            # A loader may serve several modules.
            if module.__name__ == name:
                PATCHES[name](module)

        if name not in PATCHES or name in self.sought:
            return None
        self.sought.add(name)
        try:
            specs = (finder.find_spec(name, path, target) for finder in sys.meta_path if hasattr(finder, "find_spec"))
            spec = next(filter(None, specs), None)
        finally:
            self.sought.discard(name)
        if spec and spec.loader:
            run = spec.loader.exec_module
            spec.loader.exec_module = run_and_patch  # type: ignore[method-assign]
        return spec
