"""Reads a million rows with `iterator()` and `dumpdata` through a follower. Neither side may grow by more than a small part of their 200 MB."""
import os
import resource

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction
from pycluster import STEADY, Cluster, joining, numbered
from pyscript import arguments, expect, folder_in_memory, run

ROWS, BATCH_ROWS = 1_000_000, 50_000
# The node's caches may grow within its budget.
GROWTH_BYTES_MAX = 40_000_000


def peak_bytes():
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def read_all(cluster, node, folder):
    from django.contrib.contenttypes.models import ContentType

    def iterate():
        return sum(1 for _ in ContentType.objects.iterator())

    def dump():
        call_command("dumpdata", "contenttypes", format="jsonl", output=(path := f"{folder}/dump.jsonl"))
        with open(path) as lines:
            count = sum(1 for _ in lines)
        os.remove(path)
        return count

    # The migration has stored one row.
    for first in range(1, ROWS, BATCH_ROWS):
        connection.cursor().execute("""WITH RECURSIVE n(i) AS (VALUES(%s) UNION ALL SELECT i + 1 FROM n LIMIT %s)
            INSERT INTO django_content_type(app_label, model) SELECT printf('%%0100d', i), hex(zeroblob(50)) FROM n""", [first, min(BATCH_ROWS, ROWS - first)])
    cluster.settle()
    # This fills the node's page cache, which is no memory of a result.
    ContentType.objects.filter(model="").count()
    for name, read in {"iterator()": iterate, "iterator() in a transaction": transaction.atomic(iterate), "dumpdata": dump}.items():
        before = (peak_bytes(), node.memory()[1])
        expect(read() == ROWS, f"{name} has lost rows")
        client, server = peak_bytes() - before[0], node.memory()[1] - before[1]
        print(f"{name}: the peak of the client grew by {client / 1e6:.1f} MB to {peak_bytes() / 1e6:.0f} MB, "
              f"and that of the node by {server / 1e6:.1f} MB to {node.memory()[1] / 1e6:.0f} MB")
        expect(max(client, server) < GROWTH_BYTES_MAX, f"{name} needs too much memory")


def main():
    server = arguments(__doc__).parse_args().server
    with folder_in_memory() as folder, Cluster(joining(numbered(server, folder, 3, [*STEADY, "-memory-budget=64MB"]))) as cluster:
        follower = cluster.nodes[1]
        settings.configure(DATABASES={"default": {"ENGINE": "ferrolite.django", "NAME": follower.url}}, INSTALLED_APPS=["django.contrib.contenttypes"])
        django.setup()
        call_command("migrate", verbosity=0)
        read_all(cluster, follower, folder)


if __name__ == "__main__":
    run(main)
