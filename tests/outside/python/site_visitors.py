"""Visitors of a Django site with `RetryMiddleware`, while the leader is killed and all nodes restart in turn."""
import collections
import random
import sys
import threading
import time

from django.core.signals import got_request_exception
from django.db import connection
from django.urls import path, resolve
from ferrolite._retry import is_loss
from ferrolite.django.middleware import repeatable
from pyscript import expect, wait

RETRY = "ferrolite.django.middleware.RetryMiddleware"
KILLS = 4


def database(cluster):
    return {"ENGINE": "ferrolite.django", "NAME": ",".join(node.url for node in cluster.nodes), "OPTIONS": {"timeout": 90}, "ATOMIC_REQUESTS": True}


def as_repeatable(url):
    """The pattern that serves the view of this URL, marked, below /again."""
    match = resolve(url)
    return path(f"again{url}", repeatable(match.func), match.kwargs)


class Visitor(threading.Thread):
    """Calls `visit` again and again. That returns what the site has acknowledged, or None."""

    def __init__(self, name, user):
        # It can be imported only after the setup.
        from django.test import Client
        super().__init__(name=name, daemon=True)
        # The client would raise the exceptions of other threads too.
        self.client = Client(raise_request_exception=False)
        self.client.force_login(user)
        self.acknowledged, self.requests, self.lost, self.is_stopping = [], 0, collections.Counter(), False

    def send(self, url, data=None, *, may_fail=False):
        """Only a request that cannot run again `may_fail`, and only by a lost transaction."""
        self.requests += 1
        response = self.client.get(url) if data is None else self.client.post(url, data)
        if response.status_code < 400:
            return response
        error = getattr(response.wsgi_request, "error", None)
        expect(may_fail and is_loss(error), f"{url} has status {response.status_code}: {error!r}")
        self.lost[url] += 1
        return None

    def run(self):
        while not self.is_stopping:
            if result := self.visit():
                self.acknowledged.append(result)
        connection.close()


def note_error(request, **_):
    request.error = sys.exception()


def visit_during_faults(cluster, visitors):
    def progress():
        goals = [(it, len(it.acknowledged) + 1) for it in visitors]
        wait("more visits", lambda: all(len(it.acknowledged) >= goal or not it.is_alive() for it, goal in goals))
        expect(all(it.is_alive() for it in visitors), "a visitor has failed")
        # Otherwise each fault would hit the same step.
        time.sleep(random.random())

    got_request_exception.connect(note_error)
    for it in visitors:
        it.start()
    for _ in range(KILLS):
        progress()
        cluster.leader().kill()
        progress()
        cluster.start()
    for node in cluster.nodes:
        node.stop()
        progress()
        cluster.start()
    for it in visitors:
        it.is_stopping = True
    wait("the last visits", lambda: not any(it.is_alive() for it in visitors))
    lost = sum((it.lost for it in visitors), collections.Counter())
    print(f"{lost.total()} of {sum(it.requests for it in visitors)} requests could not run again after a failover: {dict(lost)}")


def expect_once(what, seen, acknowledged):
    counts = collections.Counter(seen)
    doubled, missing = [it for it, count in counts.items() if count > 1], set(acknowledged) - counts.keys()
    expect(not doubled and not missing, f"of the {what}, {doubled} are doubled and {missing} are missing")
