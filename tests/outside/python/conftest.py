"""Nodes for the package's own tests. `run.py` sets FERROLITE_SERVER and PYTHONPATH."""
import contextlib
import os

import ferrolite
import pytest
from ferrolite.django.creation import drop_all
from pycluster import Cluster, electing, numbered
from pyscript import folder_in_memory


@pytest.fixture(scope="session")
def server():
    return os.environ["FERROLITE_SERVER"]


@pytest.fixture(scope="session")
def cluster(server):
    with folder_in_memory() as folder, Cluster(electing(numbered(server, folder, 3))) as cluster:
        yield cluster
        cluster.start()
        cluster.verify()


@pytest.fixture
def urls(cluster):
    """Of three nodes that run, with an empty database."""
    cluster.start()
    urls = [node.url for node in cluster.nodes]
    with contextlib.closing(ferrolite.connect(urls)) as db:
        drop_all(db)
    return urls


@pytest.fixture
def connect(urls):
    with contextlib.ExitStack() as connections:
        yield lambda nodes=urls, **options: connections.enter_context(contextlib.closing(ferrolite.connect(nodes, **options)))
