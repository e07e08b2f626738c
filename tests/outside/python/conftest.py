"""Nodes for the package's own tests. `run.py` sets FERROLITE_SERVER and PYTHONPATH."""
import contextlib
import os

import ferrolite
import pytest
from ferrolite.django.creation import drop_all
from pycluster import Cluster, electing
from pyscript import folder_in_memory
from pysettings import Settings


@pytest.fixture(scope="session")
def server():
    return os.environ["FERROLITE_SERVER"]


@pytest.fixture(scope="module")
def settings(server, request):
    """A module names the flags that it controls itself in OWN_FLAGS."""
    with folder_in_memory() as folder, pytest.MonkeyPatch.context() as patch:
        settings = Settings(server, folder, getattr(request.module, "OWN_FLAGS", ()), logs_in=True)
        for name, value in settings.trust.items():
            patch.setenv(name, value)
        yield settings


@pytest.fixture(scope="module")
def cluster(settings):
    with Cluster(electing(settings.nodes(3))) as cluster:
        yield cluster
        cluster.start()
        cluster.verify()


@pytest.fixture
def urls(cluster, settings):
    """Of three nodes that run, with an empty database."""
    cluster.start()
    urls = [settings.as_app(node.url) for node in cluster.nodes]
    with contextlib.closing(ferrolite.connect(urls)) as db:
        drop_all(db)
    return urls


@pytest.fixture
def connect(urls, settings):
    login = {"user": "app", "password": settings.password("app")} if settings.needs_login else {}
    with contextlib.ExitStack() as connections:
        yield lambda nodes=urls, **options: connections.enter_context(contextlib.closing(ferrolite.connect(nodes, **login | options)))
