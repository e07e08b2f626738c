#!/usr/bin/env python3
"""Tests the package in packaging/python against real nodes.

    run.py --server target/release/ferrolite [--all] [--restarts] [--work DIR] [--only TEXT]

It runs the package's own tests, also with the oldest Django and SQLAlchemy that it declares, and a part of Django's and SQLAlchemy's tests.
--all runs the rest of those, Django 6, a dump of a million rows, and Wagtail, django-oscar and redirected programs under faults.
The packages come from PyPI into --work
(default target/python), and a newer Python and uWSGI from conda-forge. --restarts runs restarts.py instead, which measures times; --all then
chooses its long form. --only selects the checks whose printed name contains the text. Exit status 0 if all passed.
"""
import contextlib
import functools
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
SUPPORT = HERE.parents[1] / "support"
sys.path.insert(0, str(SUPPORT))
from pycluster import STEADY, Cluster, joining
from pynode import Node
from pypackages import install, pip, python_of
from pyscript import ROOT, Failed, arguments, conclude, expect, folder_in_memory, output
from pysettings import HTTPS, Settings

PACKAGE = ROOT / "packaging/python"
DJANGO_5, DJANGO_6, SQLALCHEMY = "5.2.20", "6.1.4", "2.1.10"
# The lower bounds of pyproject.toml.
OLDEST = ("Django==5.2.0", "SQLAlchemy[asyncio]==2.0.0")
FOR_TESTS = ("pytest==9.2.0", "PyYAML==6.0.3", "pytest-django==4.14.0", "pytest-xdist==3.9.0", "fastapi==0.170.9", "uvicorn==0.58.0")
DISKCACHE, LANGGRAPH_SQLITE = "5.6.4", "3.2.0"
PEEWEE_TESTS = "models fields keys transactions regressions manytomany prefetch_tests results schema db_tests model_save expressions migrations reflection shortcuts"
# The programs of file_programs.py, and their packages.
REDIRECTED = {
    "libraries": ("huey peewee diskcache datasette langgraph sqlalchemy", (
        "huey==3.6.1", "peewee==4.5.6", f"diskcache=={DISKCACHE}", "datasette==0.65.7", "langgraph==1.3.6", f"langgraph-checkpoint-sqlite=={LANGGRAPH_SQLITE}",
        f"SQLAlchemy=={SQLALCHEMY}", FOR_TESTS[0])),
    "Synapse": ("synapse", ("matrix-synapse==1.167.1",)),
    "Airflow": ("airflow", ("apache-airflow==3.4.1",)),
}
# Directories of Django's tests. Each group has a run of its own, because the time of many tests grows with the number of tables.
DJANGO_TESTS = {
    "small": "transactions transaction_hooks timezones dates datetimes db_functions",
    "expressions": "aggregation aggregation_regress annotations expressions expressions_case expressions_window lookup ordering",
    "queries": "queries basic bulk_create composite_pk custom_lookups defer delete delete_regress extra_regress filtered_relation get_or_create "
               "many_to_many many_to_one one_to_one prefetch_related queryset_pickle raw_query select_for_update select_related update",
    "fields": "model_fields field_defaults model_inheritance model_inheritance_regress fixtures fixtures_regress serializers",
    "backends": "backends constraints db_utils indexes inspectdb introspection",
    "schema": "schema",
    "migrations": "migrations",
}


class Checks:
    def __init__(self, server: str, work: Path) -> None:
        self.server, self.work = server, work
        self.variables = os.environ | {"FERROLITE_SERVER": server, "PYTHONPATH": f"{HERE}:{SUPPORT}", "PYTHONDONTWRITEBYTECODE": "1"}

    def run(self, *command: str | Path, cwd: Path = HERE, **variables: str) -> None:
        status = subprocess.run(command, cwd=cwd, env=self.variables | variables, stdin=subprocess.DEVNULL, check=False).returncode
        expect(status == 0, f"exit status {status}")

    @functools.cached_property
    def wheel(self) -> Path:
        folder = self.work / "wheel"
        shutil.rmtree(folder, ignore_errors=True)
        output(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", str(folder), str(PACKAGE))
        [wheel] = folder.glob("ferrolite-*-py3-none-any.whl")
        return wheel

    def with_wheel(self, work: Path) -> Path:
        pip(work, "install", "--force-reinstall", str(self.wheel))
        return work

    def environment(self, name: str, *packages: str) -> Path:
        (work := self.work / name).mkdir(parents=True, exist_ok=True)
        install(work, packages)
        return self.with_wheel(work)

    @functools.cached_property
    def main(self) -> Path:
        return self.environment("main", f"Django=={DJANGO_5}", f"SQLAlchemy[asyncio]=={SQLALCHEMY}", *FOR_TESTS)

    def from_conda(self, name: str, *programs: str) -> Path:
        work = self.work / name
        if not Path(python_of(work)).exists():
            output("micromamba", "create", "--yes", "--quiet", "--prefix", str(work / "venv"), "--channel", "conda-forge", "pip", *programs)
        return self.with_wheel(work)

    @functools.cached_property
    def newest(self) -> Path:
        """Django 6 needs Python 3.12."""
        work = self.from_conda(f"django-{DJANGO_6}", "python=3.13")
        pip(work, "install", f"Django=={DJANGO_6}", *FOR_TESTS[:2])
        return work

    def source(self, work: Path, name: str, version: str) -> Path:
        """Only the source distribution has the tests."""
        folder = work / f"{name}-{version}"
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=work) as draft:
                pip(work, "download", "--no-deps", "--no-binary", name, "--dest", draft, f"{name}=={version}")
                with tarfile.open(Path(draft, f"{folder.name}.tar.gz")) as archive:
                    archive.extractall(draft)
                Path(draft, folder.name).rename(folder)
        return folder

    @contextlib.contextmanager
    def three_nodes(self, folder: str) -> Iterator[str]:
        """Yields the URL of a follower, and compares the replicas afterwards. The package's own tests cover HTTPS."""
        settings = Settings(self.server, folder, HTTPS, logs_in=True)
        with Cluster(joining(settings.nodes(3, STEADY))) as cluster:
            yield settings.as_app(cluster.nodes[1].url)
            cluster.verify()

    def git_url(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            shutil.copytree(PACKAGE, Path(folder, "repository/packaging/python"))
            for command in ("init", "add .", "-c user.name=test -c user.email=test@localhost commit -m test"):
                output("git", *command.split(), cwd=Path(folder, "repository"))
            url = f"ferrolite @ git+file://localhost{folder}/repository#subdirectory=packaging/python"
            output(sys.executable, "-m", "pip", "install", "--target", f"{folder}/site", url)
            expect(Path(folder, "site/ferrolite/py.typed").exists(), "the package is not marked as typed")
            # Without site packages: the driver needs only the standard library.
            self.run(sys.executable, "-S", "-c", "import ferrolite; ferrolite.connect('http://localhost:1').close()", cwd=Path(folder, "site"))

    def pytest(self, work: Path, *arguments: str) -> None:
        self.run(python_of(work), "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:django", "-W", "error", *arguments)

    def own(self, name: str) -> None:
        self.pytest(self.main, f"test_{name}.py")

    def oldest(self, selection: str) -> None:
        # That pool loses a connection if its reset is cancelled, and does not warn of an abandoned one, with any driver.
        selection = f"not (each_call or abandoned) and {selection}"
        self.pytest(self.environment("oldest", *OLDEST, *FOR_TESTS), "test_django.py", "test_sqlalchemy.py", "test_asyncio.py", "-k", selection)

    def django(self, version: str, group: str) -> None:
        work = self.main if version == DJANGO_5 else self.newest
        tests = self.source(work, "django", version) / "tests"
        with (
            folder_in_memory() as folder,
            self.three_nodes(folder) as url,
            Node(self.server, "serve", f"{folder}/other") as other,
            Node(self.server, "serve", f"{folder}/real") as real,
        ):
            self.run(python_of(work), "runtests.py", "--settings", "django_suite", "--parallel", "1", "--noinput", *DJANGO_TESTS[group].split(),
                     cwd=tests, FERROLITE_URL=url, FERROLITE_OTHER_URL=other.url, FERROLITE_REAL_URL=real.url)
            expect(not real.query("SELECT name FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'"), "the tests have written to the database NAME")

    def sqlalchemy(self, selection: str) -> None:
        source = self.source(self.main, "sqlalchemy", SQLALCHEMY)
        with folder_in_memory() as folder, self.three_nodes(folder) as url:
            suite = Path(shutil.copytree(HERE / "sqlalchemy_suite", f"{folder}/suite"))
            shutil.copy(source / "test/requirements.py", suite / "default_requirements.py")
            self.run(python_of(self.main), "-m", "pytest", "-q", "--dburi", url.replace("http", "sqlite+ferrolite"), "-k", selection, cwd=suite)

    def applications(self) -> None:
        work = self.environment("applications", f"SQLAlchemy=={SQLALCHEMY}", "optuna==5.1.0", "Flask-Security==5.9.4", "Flask-SQLAlchemy==3.1.1", "argon2-cffi==25.1.0")
        self.run(python_of(work), "sqlalchemy_apps.py", "--server", self.server)

    def redirected(self, name: str) -> None:
        programs, packages = REDIRECTED[name]
        self.run(python_of(self.environment(f"redirected-{name}", *packages)), "redirected.py", "--server", self.server, *programs.split())

    def redirected_suites(self) -> None:
        """redirected_suite.py lists the exceptions. Datasette's source lacks the fixtures of its tests."""
        work = self.environment("redirected-libraries", *REDIRECTED["libraries"][1])
        pip(work, "install", "pytest-asyncio==1.5.0", "pytest-mock==3.17.0", "pytest-retry==1.7.0")
        langgraph = self.source(work, "langgraph_checkpoint_sqlite", LANGGRAPH_SQLITE)
        [huey] = work.glob("venv/lib/*/site-packages/huey")
        diskcache, peewee = self.source(work, "diskcache", DISKCACHE), work / "peewee"
        if not (peewee / "tests").exists():
            # PyPI's source has no tests.
            output(str(HERE.parent / "sqlite/fetch.sh"), str(peewee), "peewee", "trixie")
        for files, tests in {
            "huey_storage.db": [f"{huey}/tests/test_storage.py::TestSqliteStorage"],
            "*/cache.db": [f"{diskcache}/tests/test_{it}.py" for it in ("core", "deque", "index", "recipes")],
            "peewee_test.db": [f"{peewee}/tests/{it}.py" for it in PEEWEE_TESTS.split()],
            # That file needs an unreleased package.
            ":memory:": [f"{langgraph}/tests", f"--ignore={langgraph}/tests/test_conformance_delta.py", "-o", "addopts="],
        }.items():
            with folder_in_memory() as folder, Node(self.server, "serve", f"{folder}/data") as node:
                self.run(python_of(work), "-m", "ferrolite", "run", "app.db", "--", python_of(work), "-m", "pytest", "-q", "-p", "redirected_suite",
                         "-p", "no:cacheprovider", *tests, cwd=Path(folder), RQLITE_HOST=node.url, SUITE_FILES=files)

    def million_rows(self) -> None:
        self.run(python_of(self.main), "million_rows.py", "--server", self.server)

    def restarts(self, flags: list[str]) -> None:
        # This uWSGI contains that exact Python, and crashes with the modules of another.
        work = self.from_conda("servers", "python=3.13.11", "uwsgi=2.0.31")
        pip(work, "install", f"Django=={DJANGO_5}", "gunicorn[gevent]==27.0.1", "gevent==26.9.0")
        self.run(python_of(work), "restarts.py", "--server", self.server, *flags)

    def wagtail(self) -> None:
        self.run(python_of(self.environment("wagtail", f"Django=={DJANGO_5}", "wagtail==8.1.1")), "wagtail_site.py", "--server", self.server)

    def oscar(self) -> None:
        work = self.environment("oscar", f"Django=={DJANGO_5}", "django-oscar[sorl-thumbnail]==4.2.1")
        self.run(python_of(work), "oscar_site.py", "--server", self.server)


def passes(name: str, check: Callable[[], None]) -> bool:
    print(f"{name} ...", flush=True)
    began = time.monotonic()
    try:
        check()
    except Failed as failure:
        print(f"{name}: FAILED\n{failure}", flush=True)
        return False
    print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)
    return True


def main() -> None:
    parser = arguments(__doc__, work="python")
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--restarts", action="store_true")
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    it, bound = Checks(options.server, options.work), functools.partial
    own = ("driver", "failover", "transact", "django", "middleware", "sqlalchemy", "inserts", "asyncio", "random_calls", "redirect",
           "like_sqlite3", "connection")
    checks = {"git URL": it.git_url} | {f"own {name}": bound(it.own, name) for name in own}
    checks["oldest versions"] = bound(it.oldest, "test" if options.all else "not (hundred or parallel or memory or dumps or zones)")
    checks[f"Django {DJANGO_5} small"] = bound(it.django, DJANGO_5, "small")
    checks["SQLAlchemy's suite"] = bound(it.sqlalchemy, "" if options.all else "not Reflection and not BizarroCharacter")
    if options.all:
        checks |= {f"Django {version} {group}": bound(it.django, version, group) for version in (DJANGO_5, DJANGO_6) for group in DJANGO_TESTS}
        checks |= {"a million rows": it.million_rows, "Wagtail": it.wagtail, "django-oscar": it.oscar}
        checks[f"Django {DJANGO_6} middleware"] = lambda: it.pytest(it.newest, "test_middleware.py")
        checks["newest like_sqlite3"] = lambda: it.pytest(it.newest, "test_like_sqlite3.py")
        checks["oldest middleware"] = lambda: it.pytest(it.environment("oldest", *OLDEST, *FOR_TESTS), "test_middleware.py")
        checks["SQLAlchemy's applications"] = it.applications
        checks |= {f"redirected {name}": bound(it.redirected, name) for name in REDIRECTED} | {"redirected suites": it.redirected_suites}
    if options.restarts:
        checks = {"restarts": bound(it.restarts, [] if options.all else ["--together", "--rounds", "1"])}
    conclude([passes(name, check) for name, check in checks.items() if options.only in name])


if __name__ == "__main__":
    main()
