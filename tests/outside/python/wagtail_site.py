"""Migrates a new Wagtail site, and edits it through its admin pages while the leader is killed and all nodes restart in turn."""
import collections
import itertools
import logging
import os
import sys
import threading
from pathlib import Path

import django
import ferrolite
from django.core.management import call_command
from django.db import OperationalError, connection
from pycluster import Cluster, electing
from pyscript import arguments, expect, folder_in_memory, output, run, wait
from pysettings import HTTPS, Settings


class Editor(threading.Thread):
    """Publishes its page again and again, each time with a new title."""

    def __init__(self, client, page):
        super().__init__(daemon=True)
        self.client, self.page = client, page
        self.acknowledged, self.lost, self.is_stopping = [], 0, False
        self.start()

    def run(self):
        for number in itertools.takewhile(lambda _: not self.is_stopping, itertools.count()):
            title = f"{self.page.slug} edit {number}"
            try:
                response = self.client.post(f"/admin/pages/{self.page.pk}/edit/", {"title": title, "slug": self.page.slug, "action-publish": "1"})
            except OperationalError as error:
                if not isinstance(error.__cause__, ferrolite.TransactionLostError):
                    raise
                self.lost += 1
            else:
                expect(response.status_code == 302 and "login" not in response.url, f"an edit has status {response.status_code}")
                self.acknowledged.append(title)
        connection.close()


def create_site(folder, cluster):
    output(sys.executable, "-m", "wagtail.bin.wagtail", "start", "website", cwd=folder)
    database = {"ENGINE": "ferrolite.django", "NAME": ",".join(node.url for node in cluster.nodes), "OPTIONS": {"timeout": 90}}
    Path(folder, "website/on_ferrolite.py").write_text(f"from website.settings.dev import *\nDATABASES = {{'default': {database!r}}}\n")
    sys.path.insert(0, f"{folder}/website")
    os.environ["DJANGO_SETTINGS_MODULE"] = "on_ferrolite"
    django.setup()
    logging.disable()
    call_command("migrate", verbosity=0)


def edit_during_faults(cluster):
    # Models can be imported only after the setup.
    from django.contrib.auth.models import User
    from django.test import Client
    from home.models import HomePage
    from wagtail.models import Revision

    def editor(name):
        client = Client()
        client.force_login(User.objects.create_superuser(name))
        return client, HomePage.objects.get(slug="home").add_child(instance=HomePage(title=name, slug=name))

    def progress():
        goals = [(editor, len(editor.acknowledged) + 2) for editor in editors]
        wait("more edits", lambda: all(len(editor.acknowledged) >= goal or not editor.is_alive() for editor, goal in goals))
        expect(all(editor.is_alive() for editor in editors), "an editor has failed")

    editors = list(itertools.starmap(Editor, [editor(name) for name in ("apple", "banana", "cherry")]))
    for _ in range(2):
        progress()
        cluster.leader().kill()
        progress()
        cluster.start()
    for node in cluster.nodes:
        node.stop()
        progress()
        cluster.start()
    for it in editors:
        it.is_stopping = True
    wait("the last edits", lambda: not any(editor.is_alive() for editor in editors))

    stored = collections.Counter(Revision.objects.values_list("content__title", flat=True))
    acknowledged = [title for editor in editors for title in editor.acknowledged]
    expect(set(stored.values()) == {1} and stored.keys() >= set(acknowledged), f"{acknowledged} were acknowledged, and {stored} are stored")
    for it in editors:
        expect(f"{it.page.slug} edit" in Client().get(f"/{it.page.slug}/").text, "a page does not show its edit")
        expect(f"/{it.page.slug}/" in Client().get("/search/", {"query": it.page.slug}).text, "the search does not find a page")
    print(f"{len(acknowledged)} edits are stored once; {sum(editor.lost for editor in editors)} failed with a lost transaction")


def main():
    server = arguments(__doc__).parse_args().server
    with folder_in_memory() as folder, Cluster(electing(Settings(server, folder, HTTPS).nodes(3))) as cluster:
        create_site(folder, cluster)
        edit_during_faults(cluster)
        cluster.verify()


if __name__ == "__main__":
    run(main)
