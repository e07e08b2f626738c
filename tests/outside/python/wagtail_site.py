"""Migrates a new Wagtail site, and edits it through its admin pages during faults. Each edit has one revision, one hook and one mail."""
import functools
import importlib
import logging
import os
import sys
from pathlib import Path

import django
from django.conf import settings
from django.core import mail
from django.core.management import call_command
from django.db import transaction
from django.urls import clear_url_caches
from pycluster import Cluster, electing
from pyscript import arguments, expect, folder_in_memory, output, run
from pysettings import HTTPS, Settings
from site_visitors import (
    RETRY,
    Visitor,
    as_repeatable,
    database,
    expect_once,
    visit_during_faults,
)

# The edits of these are repeatable.
REPEATED = ("banana", "cherry")


class Editor(Visitor):
    """Publishes its page again and again, each time with a new title."""

    def __init__(self, user, page):
        super().__init__(page.slug, user)
        self.url = f"/admin/pages/{page.pk}/edit/"

    def visit(self):
        title, is_repeated = f"{self.name} edit {self.requests}", self.name in REPEATED
        # The form's GET writes too.
        self.send(self.url)
        response = self.send("/again" * is_repeated + self.url, {"title": title, "slug": self.name, "action-publish": "1"}, may_fail=not is_repeated)
        if response:
            expect(response.status_code == 302 and "login" not in response.url, f"an edit has status {response.status_code}")
            expect(title in self.send(f"/{self.name}/").text, "a page does not show its edit")
        return response and title


def create_site(folder, cluster):
    output(sys.executable, "-m", "wagtail.bin.wagtail", "start", "website", cwd=folder)
    Path(folder, "website/on_ferrolite.py").write_text(f"""from website.settings.dev import *
DATABASES = {{"default": {database(cluster)!r}}}
MIDDLEWARE += [{RETRY!r}]
EMAIL_BACKEND = "django.core.mail.backends.locmem.EmailBackend"
""")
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
    from wagtail.signals import page_published

    def announce(instance, **_):
        transaction.on_commit(functools.partial(hooks.append, instance.title))
        send = functools.partial(mail.send_mail, instance.title, "", None, ["reader@example.com"])
        transaction.on_commit(send) if instance.slug in REPEATED else send()

    def editor(name):
        return Editor(User.objects.create_superuser(name), HomePage.objects.get(slug="home").add_child(instance=HomePage(title=name, slug=name)))

    hooks, editors = [], list(map(editor, ("apple", *REPEATED)))
    importlib.import_module(settings.ROOT_URLCONF).urlpatterns[:0] = [as_repeatable(it.url) for it in editors]
    clear_url_caches()
    page_published.connect(announce)
    visit_during_faults(cluster, editors)

    acknowledged = [title for editor in editors for title in editor.acknowledged]
    expect_once("revisions", Revision.objects.values_list("content__title", flat=True), acknowledged)
    expect_once("mails", [it.subject for it in mail.outbox], acknowledged)
    expect(sorted(hooks) == sorted(acknowledged), f"{acknowledged} were acknowledged, and the hooks of {hooks} have run")
    for it in editors:
        expect(f"/{it.name}/" in Client().get("/search/", {"query": it.name}).text, "the search does not find a page")
    print(f"{len(acknowledged)} edits have one revision, one hook and one mail")


def main():
    server = arguments(__doc__).parse_args().server
    with folder_in_memory() as folder, Cluster(electing(Settings(server, folder, HTTPS).nodes(3))) as cluster:
        create_site(folder, cluster)
        edit_during_faults(cluster)
        cluster.verify()


if __name__ == "__main__":
    run(main)
