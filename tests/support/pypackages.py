"""Installs packages from PyPI and npm into a working directory, where the next run finds them again."""
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

PINS = ["package.json", "package-lock.json", "requirements.txt"]
NPM_QUIET = ["--silent", "--no-audit", "--no-fund"]


def python_of(work: Path) -> str:
    return str(work / "venv/bin/python")


def pip(work: Path, *arguments: str) -> None:
    subprocess.run([python_of(work), "-m", "pip", "--quiet", "--disable-pip-version-check", *arguments], cwd=work, check=True)


def _once(work: Path, wanted: str, *steps: Callable[[Path], None] | None) -> str:
    marker = work / "installed"
    if not marker.exists() or marker.read_text() != wanted:
        marker.unlink(missing_ok=True)
        subprocess.run([sys.executable, "-m", "venv", "--clear", work / "venv"], check=True)
        for step in filter(None, steps):
            step(work)
        marker.write_text(wanted)
    return python_of(work)


def install(work: Path, python: Sequence[str], javascript: Sequence[str] = (), then: Callable[[Path], None] | None = None) -> str:
    """Installs the named packages, those of JavaScript only if npm is there. Returns the Python that has them."""
    def named(work: Path) -> None:
        pip(work, "install", *python)
        if javascript and shutil.which("npm"):
            subprocess.run(["npm", "install", *NPM_QUIET, "--prefix", work, *javascript], check=True)

    return _once(work, "\n".join([*python, *javascript]), named, then)


def install_pinned(work: Path, pins: Path, *npm_flags: str, then: Callable[[Path], None] | None = None) -> str:
    """Installs the packages that the PINS in a directory list. Returns the Python that has them."""
    def pinned(work: Path) -> None:
        for name in PINS:
            shutil.copy(pins / name, work)
        subprocess.run(["npm", "ci", *NPM_QUIET, "--ignore-scripts", *npm_flags], cwd=work, check=True)
        pip(work, "install", "-r", "requirements.txt")

    return _once(work, "".join((pins / name).read_text() for name in PINS), pinned, then)


def add_own_package(work: Path) -> None:
    """Gives the scripts below `work` the JavaScript package of this checkout."""
    shutil.rmtree(work / "node_modules/ferrolite", ignore_errors=True)
    shutil.copytree(Path(__file__).resolve().parents[2] / "packaging/javascript", work / "node_modules/ferrolite")
