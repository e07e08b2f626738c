"""`RetryMiddleware` and Django's `transact`. It configures Django, so it cannot share a process with test_django.py."""
import asyncio
import contextlib
import io
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import django
import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django import conf
from django.contrib import auth, messages
from django.core import mail, signals
from django.core.files.storage import FileSystemStorage
from django.core.files.uploadedfile import SimpleUploadedFile
from django.core.handlers.asgi import ASGIHandler
from django.db import (
    DatabaseError,
    IntegrityError,
    OperationalError,
    connection,
    connections,
    models,
    transaction,
)
from django.http import HttpResponse, JsonResponse, StreamingHttpResponse
from django.template import engines
from django.template.response import TemplateResponse
from django.test import Client, override_settings
from django.urls import clear_url_caches, path
from django.utils.decorators import method_decorator
from django.views import View
from ferrolite.django import transact
from ferrolite.django.middleware import repeatable
from pyexamples import examples_of
from pynode import ERRORS
from pyscript import wait
from rivals import Rival
from test_failover import Proxy

RETRY = "ferrolite.django.middleware.RetryMiddleware"
OUTBOX = "django.core.mail.backends.locmem.EmailBackend"
OTHERS = [f"django.{name}Middleware" for name in (
    "contrib.sessions.middleware.Session", "middleware.csrf.CsrfView", "contrib.auth.middleware.Authentication", "contrib.messages.middleware.Message")]
conf.settings.configure(
    DATABASES={"default": {"ENGINE": "ferrolite.django"}, "other": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions"], MIDDLEWARE=[*OTHERS, RETRY],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}], ROOT_URLCONF=__name__, SECRET_KEY="key", ALLOWED_HOSTS=["*"],
    ADMINS=["a@example.com"] if django.VERSION >= (6,) else [("A", "a@example.com")],
    **{"MAILERS": {"default": {"BACKEND": OUTBOX}}} if django.VERSION >= (6, 1) else {"EMAIL_BACKEND": OUTBOX},
)
django.setup()
urlpatterns = []
anywhere = pytest.mark.parametrize("order", [[*OTHERS, RETRY], [RETRY, *OTHERS]], ids=["last", "first"])


class Item(models.Model):
    id = models.IntegerField(primary_key=True)
    stock = models.IntegerField()

    class Meta:
        app_label = "shop"


class Site:
    def __init__(self, cluster):
        self.rival, self.client = Rival(cluster), Client(raise_request_exception=False)
        self.runs, self.begins, self.errors = 0, [], []

    def serve(self, view):
        urlpatterns[:] = [path("", view)]
        clear_url_caches()
        self.begins.clear()
        return self.client

    def sell(self, conflicts=1):
        """So many of its first runs conflict."""
        self.runs += 1
        with connection.cursor() as cursor:
            self.rival.add(cursor, 1, conflicts=self.runs <= conflicts)
        return HttpResponse("sold")

    def trace(self, execute, sql, *rest):
        if sql.startswith("BEGIN"):
            self.begins.append(sql.split()[1])
        return execute(sql, *rest)

    def note_error(self, **_):
        self.errors.append("signal")


@pytest.fixture
def site(cluster, urls, connect):
    connect().executescript("CREATE TABLE stock(count); INSERT INTO stock VALUES(0); CREATE TABLE log(id INTEGER PRIMARY KEY AUTOINCREMENT, a)")
    connection.settings_dict |= {"NAME": ",".join(urls), "ATOMIC_REQUESTS": True}
    site, mail.outbox = Site(cluster), []
    signals.got_request_exception.connect(site.note_error)
    with connection.execute_wrapper(site.trace):
        yield site
    connections.close_all()


@pytest.fixture
def user(site):
    from django.contrib.auth.models import Group, Permission, User
    from django.contrib.contenttypes.models import ContentType
    from django.contrib.sessions.models import Session
    with connection.schema_editor() as editor:
        for model in ContentType, Permission, Group, User, Session:
            editor.create_model(model)
    return User.objects.create(username="u")


@pytest.fixture
def proxy(cluster, site, settings):
    with Proxy(cluster.nodes) as proxy:
        connection.close()
        connection.settings_dict["NAME"] = settings.as_app(proxy.url)
        yield proxy
        connection.close()


@pytest.fixture
def other():
    with connections["other"].cursor() as cursor:
        cursor.execute("CREATE TABLE log(a)")
    yield connections["other"]
    connections["other"].connection.close()
    connections["other"].connection = None


def sql(text, using=connection):
    with using.cursor() as cursor:
        return cursor.execute(text).fetchall()


def around(get_response):
    """A middleware that the test fills in."""
    return lambda request: around.call(request, get_response)


AROUND = f"{__name__}.around"


@anywhere
@pytest.mark.parametrize("method", ["get", "head", "options"])
def test_safe_methods_are_repeated_in_silence_and_take_the_lock_last(site, caplog, order, method):
    with override_settings(MIDDLEWARE=order):
        assert getattr(site.serve(lambda _: site.sell(3)), method)("/").status_code == 200
    assert (site.begins, site.rival.count()) == (["CONCURRENT"] * 3 + ["EXCLUSIVE"], 301)
    assert (site.errors, caplog.records, mail.outbox) == ([], [], [])


def test_a_page_does_not_wait_for_the_lock_of_a_form_that_begins_alike(site):
    def show():
        pages.append(Client().get("/").content)
        connection.close()

    @repeatable
    def view(request):
        [(count,)] = sql("SELECT count FROM stock")
        if request.method == "POST":
            site.runs += 1
            if site.runs == 1:
                site.rival.node.execute(["UPDATE stock SET count = 100"])
            sql("UPDATE stock SET count = count + 1")
            if site.runs == 2:
                # The conflict has made the SELECT hot, so this run holds its lock.
                threading.Thread(target=show).start()
                wait("the page is served", lambda: pages, 15)
        return HttpResponse(count)

    pages = []
    assert (site.serve(view).post("/").content, pages) == (b"100", [b"100"])


def test_other_errors_are_reported_once(site, caplog):
    assert site.serve(lambda _: 1 / 0).get("/").status_code == 500
    assert (site.errors, len(caplog.records), len(mail.outbox)) == (["signal"], 1, 1)


def test_only_marked_views_are_optimistic_for_other_methods(site):
    def view(*_):
        return HttpResponse()

    class Plain(View):
        post = view

    @repeatable
    class Marked(Plain):
        pass

    class Child(Marked):
        pass

    class Handler(View):
        post = repeatable(view)

    class OtherHandler(Plain):
        put = repeatable(view)

    @method_decorator(repeatable, name="dispatch")
    class Dispatch(Plain):
        pass

    marked = [repeatable(view), repeatable(Plain.as_view()), Marked.as_view(), Handler.as_view(), Dispatch.as_view()]
    for it in [*marked, view, Plain.as_view(), Child.as_view(), OtherHandler.as_view()]:
        assert site.serve(it).post("/").status_code == 200
        assert site.begins == ["CONCURRENT" if it in marked else "EXCLUSIVE"]


@anywhere
def test_each_attempt_passes_the_checks_of_other_middleware(site, user, order):
    def view(_):
        # The next attempt must find that out.
        site.rival.node.execute(["DELETE FROM django_session"])
        return site.sell()

    site.client = Client(enforce_csrf_checks=True)
    with override_settings(MIDDLEWARE=[*order, "django.contrib.auth.middleware.LoginRequiredMiddleware"]):
        client = site.serve(repeatable(view))
        assert client.get("/").status_code == 302
        client.force_login(user)
        assert (client.post("/").status_code, site.runs) == (403, 0)
        client.cookies["csrftoken"] = "a" * 32
        assert (client.post("/", {"csrfmiddlewaretoken": "a" * 32}).status_code, site.runs) == (302, 1)


@anywhere
@pytest.mark.parametrize("is_loaded", [False, True])
def test_a_failed_attempt_leaves_nothing_behind(site, user, order, is_loaded):
    def load(request, get_response):
        request.seen = [bool(request.user.pk and request.session["cart"]) and len(request._messages)] if is_loaded else []
        return get_response(request)

    def view(request):
        request.session["cart"].append("pen")
        request.session.cycle_key()
        request.user.first_name += "x"
        request.user.save()
        request.seen.append("view")
        request.visits = getattr(request, "visits", 0) + 1
        messages.info(request, "sold")
        transaction.on_commit(lambda: hooks.append(1))
        site.sell()
        return JsonResponse([request.visits, request.seen.count("view"), list(map(str, messages.get_messages(request)))], safe=False)

    hooks = []
    with override_settings(MIDDLEWARE=[*order[:-1], AROUND, RETRY] if order[-1] == RETRY else [*order, AROUND]):
        around.call, client = load, site.serve(repeatable(view))
        client.force_login(user)
        session = client.session
        session["cart"] = ["ink"]
        session.save()
        assert client.post("/").json() == [1, 1, ["sold"]]
    user.refresh_from_db()
    assert (site.runs, hooks, client.session["cart"], user.first_name) == (2, [1], ["ink", "pen"], "x")
    assert sql("SELECT count(*) FROM django_session") == [(1,)]


def test_the_login_of_a_failed_attempt_is_undone(site, user):
    def view(request):
        if not site.runs:
            auth.login(request, user)
        site.sell()
        return HttpResponse(str(request.user))

    response = site.serve(view).get("/")
    assert (response.content, list(response.cookies)) == (b"AnonymousUser", [])


@anywhere
@pytest.mark.parametrize("size", [10, 3_000_000])
def test_each_attempt_gets_the_whole_upload(site, tmp_path, order, size):
    def view(request):
        with request.FILES["file"] as upload:
            FileSystemStorage(tmp_path).save(request.POST["name"], upload)
        return site.sell()

    content = os.urandom(size)
    with override_settings(MIDDLEWARE=order):
        assert site.serve(repeatable(view)).post("/", {"name": "a", "file": SimpleUploadedFile("a", content)}).status_code == 200
    assert [file.read_bytes() == content for file in tmp_path.iterdir()] == [True, True]


def test_an_upload_that_was_parsed_earlier_is_rewound(site, proxy):
    def view(request):
        sql("SELECT 1")
        content = request.FILES["file"].read()
        sql("INSERT INTO log(a) VALUES(1)")
        return HttpResponse(content)

    around.call = lambda request, get_response: request.FILES and get_response(request)
    proxy.spoil("response dropped", "INSERT")
    with override_settings(MIDDLEWARE=[AROUND, RETRY]):
        assert site.serve(repeatable(view)).post("/", {"file": io.BytesIO(b"all")}).content == b"all"
    assert site.begins == ["EXCLUSIVE"] * 2


def test_a_body_can_be_read_further_in_each_attempt(site):
    def view(request):
        parts.append([lambda: request.read(2), request.readline, lambda: request.read(9), lambda: request.body][site.runs]())
        return site.sell(3)

    parts = []
    site.serve(repeatable(view)).put("/", b"first\nsecond\n")
    assert parts == [b"fi", b"first\n", b"first\nsec", b"first\nsecond\n"]


@pytest.mark.parametrize("is_atomic", [True, False])
def test_a_view_that_catches_the_error_is_repeated_and_its_mail_is_not_sent(site, is_atomic):
    def view(request):
        try:
            with transaction.atomic():
                return site.sell(2)
        except DatabaseError:
            if site.runs == 1:
                mail.mail_admins("failed", "")
            return HttpResponse("sorry", status=409)

    connection.settings_dict["ATOMIC_REQUESTS"] = is_atomic
    assert (site.serve(view).get("/").content, site.rival.count(), mail.outbox) == (b"sold", 201, [])


@pytest.mark.parametrize("effect", ["autocommit", "transaction", "hook", "hook of a reader", "other database", "mail"])
def test_after_an_effect_the_lock_is_taken_and_nothing_runs_again(site, proxy, other, effect):
    def view(_):
        with transaction.atomic() if effect in ("transaction", "hook of a reader") else contextlib.nullcontext():
            if effect in ("autocommit", "transaction", "other database"):
                sql("INSERT INTO log(a) VALUES(1)", other if effect == "other database" else connection)
            elif effect == "mail":
                mail.send_mass_mail([("", "", None, ["b@example.com"])])
            else:
                transaction.on_commit(lambda: None)
        site.runs += 1
        with transaction.atomic():
            # No replay has the same result.
            sql("SELECT random()")
            sql("UPDATE stock SET count = 1")

    proxy.spoil("response dropped", "UPDATE")
    assert site.serve(transaction.non_atomic_requests(view)).get("/").status_code == 500
    assert (site.runs, site.begins[-1], site.errors) == (1, "EXCLUSIVE", ["signal"])


@pytest.mark.parametrize("effect", ["mail", "other database"])
@pytest.mark.parametrize("has_written", [False, True])
def test_an_effect_waits_until_the_transaction_cannot_conflict(site, other, effect, has_written):
    def view(_):
        site.runs += 1
        sql(f"SELECT count AS {effect[:4]}_{has_written}_{site.runs} FROM stock")
        if has_written:
            sql("INSERT INTO log(a) VALUES(1)")
        if site.runs == 1:
            site.rival.node.execute(["UPDATE stock SET count = 100"])
        if effect == "mail":
            mail.send_mail("", "", None, ["b@example.com"])
        else:
            sql("INSERT INTO log VALUES(1)", other)
        late.start()
        late.join(0.2)
        sql("UPDATE stock SET count = 1")
        return HttpResponse()

    late = threading.Thread(target=site.rival.node.execute, args=[["UPDATE stock SET count = count + 10"]])
    assert site.serve(view).get("/").status_code == 200
    late.join()
    assert (site.runs, len(mail.outbox) + len(sql("SELECT * FROM log", other)), site.rival.count()) == (2, 1, 11)


@pytest.mark.parametrize("is_pooled", [True, False])
def test_the_write_of_a_worker_thread_is_not_doubled(site, is_pooled):
    def log():
        sql("INSERT INTO log(a) VALUES(1)")
        connection.close()

    def view(_):
        if is_pooled:
            pool.submit(log).result()
        else:
            (thread := threading.Thread(target=log)).start()
            thread.join()
        return transaction.atomic(site.sell)(0)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(int).result()
        assert site.serve(transaction.non_atomic_requests(view)).get("/").status_code == 200
    assert (site.begins, sql("SELECT a FROM log")) == (["EXCLUSIVE"], [(1,)])


def test_a_view_that_records_its_conflict_is_repeated(site):
    def view(_):
        try:
            return transaction.atomic(site.sell)()
        except DatabaseError:
            return HttpResponse(sql("INSERT INTO log(a) VALUES('failed')"))

    assert (site.serve(transaction.non_atomic_requests(view)).get("/").content, sql("SELECT a FROM log")) == (b"sold", [])


def test_a_read_of_another_database_is_no_effect(site, other):
    assert site.serve(lambda _: sql("SELECT 1", other) and site.sell()).get("/").status_code == 200


def test_an_error_is_reported_if_an_inner_middleware_has_written_since(site, caplog):
    around.call = lambda request, get_response: [get_response(request), transaction.atomic(sql)("INSERT INTO log(a) VALUES(1)")][0]
    with override_settings(MIDDLEWARE=[RETRY, AROUND]):
        assert site.serve(lambda _: site.sell()).get("/").status_code == 500
    assert (site.runs, site.errors, caplog.records[0].exc_info[0]) == (1, ["signal"], OperationalError)


def test_the_conflict_of_an_inner_middleware_is_repeated_in_silence(site, caplog):
    around.call = lambda request, get_response: transaction.atomic(site.sell)() and get_response(request)
    with override_settings(MIDDLEWARE=[RETRY, AROUND]):
        assert site.serve(lambda _: HttpResponse()).get("/").status_code == 200
    assert (site.runs, site.errors, caplog.records) == (2, [], [])


def test_an_outer_transaction_is_not_repeated(site, proxy):
    proxy.spoil("response dropped", "UPDATE")
    with pytest.raises(OperationalError), transaction.atomic():
        sql("SELECT random()")
        assert site.serve(lambda _: site.sell(0)).get("/").status_code == 500
    assert site.runs == 1


def test_a_template_is_a_part_of_the_attempt_and_a_stream_is_not(site):
    template = engines["django"].from_string("{{ sell.status_code }}")
    assert site.serve(lambda request: TemplateResponse(request, template, {"sell": transaction.atomic(site.sell)})).get("/").content == b"200"

    def parts():
        with transaction.atomic():
            yield b"part"

    site.runs = 0
    response = site.serve(lambda _: site.sell() and StreamingHttpResponse(parts())).get("/")
    assert (response.getvalue(), site.begins) == (b"part", ["CONCURRENT", "CONCURRENT", "IMMEDIATE"])


@anywhere
@pytest.mark.parametrize("is_async", [True, False])
def test_asgi(site, order, is_async):
    def plain(request):
        bodies.append(request.body)
        return transaction.atomic(site.sell)()

    async def awaited(request):
        return await sync_to_async(plain)(request)

    async def call():
        events = asyncio.Queue()
        events.put_nowait({"type": "http.request", "body": b"body"})
        headers = [(b"cookie", b"csrftoken=" + b"a" * 32), (b"x-csrftoken", b"a" * 32), (b"host", b"localhost")]
        await ASGIHandler()({"type": "http", "method": "POST", "path": "/", "headers": headers}, events.get, sync_to_async(sent.append))

    bodies, sent = [], []
    connection.settings_dict["ATOMIC_REQUESTS"] = not is_async
    site.serve(repeatable(awaited if is_async else plain))
    with override_settings(MIDDLEWARE=order):
        async_to_sync(call)()
    assert (sent[0]["status"], bodies, site.errors, site.rival.count()) == (200, [b"body"] * 2, [], 101)


def test_an_async_view_under_wsgi(site):
    async def view(_):
        return await sync_to_async(transaction.atomic(site.sell))()

    assert (site.serve(transaction.non_atomic_requests(view)).get("/").status_code, site.runs) == (200, 2)


def test_a_database_in_memory(site):
    connection.close()
    connection.settings_dict["NAME"] = ":memory:"
    try:
        assert site.serve(lambda _: HttpResponse(transact(lambda: sql("SELECT 7")[0][0]))).get("/").content == b"7"
        assert transact(lambda: sql("SELECT 8")) == [(8,)]
    finally:
        connection.connection.close()
        connection.connection = None


def test_transact_repeats_only_its_function(site):
    def sell():
        transaction.on_commit(lambda: events.append("hook"))
        return transact(site.sell)

    events = []
    view = transaction.non_atomic_requests(lambda _: events.append("view") or transact(sell))
    assert (site.serve(view).post("/").content, site.begins, events) == (b"sold", ["CONCURRENT"] * 2, ["view", "hook"])


@pytest.mark.parametrize("spoiled", ["UPDATE", "RELEASE"])
def test_a_view_that_runs_once_survives_a_lost_transaction(site, proxy, spoiled):
    def view(_):
        [(number,)] = sql("INSERT INTO log(a) VALUES('first') RETURNING id")
        with pytest.raises(IntegrityError), transaction.atomic():
            sql(f"INSERT INTO log(id) VALUES({number})")
        return site.sell(0)

    proxy.spoil("response dropped", spoiled)
    assert site.serve(view).post("/").status_code == 200
    assert (proxy.faults, site.runs, site.rival.count(), sql("SELECT * FROM log")) == (1, 1, 1, [(1, "first")])


@pytest.mark.parametrize("is_at_commit", [True, False])
@pytest.mark.parametrize("is_changed", [True, False])
def test_a_transaction_outlives_its_node_if_its_results_still_hold(cluster, site, is_at_commit, is_changed):
    def view(_):
        site.sell(0)
        port = connection.connection._session.holder.address.port
        next(node for node in cluster.nodes if node.url.endswith(f":{port}")).kill()
        site.rival.node = next(node for node in cluster.nodes if node.is_running())
        if is_changed:
            wait("a write", lambda: site.rival.node.execute(["UPDATE stock SET count = 100"]), despite=ERRORS)
        if not is_at_commit:
            sql("SELECT 1")
        return HttpResponse()

    status = site.serve(view).post("/").status_code
    assert (status, site.runs, site.rival.count()) == ((500, 1, 100) if is_changed else (200, 1, 1))


def test_the_example_of_the_manual(site):
    exec(examples_of("docs/python.md")["views.py"].replace("from .models import Item", ""), example := {"Item": Item, "__name__": "views"})  # noqa: S102
    with connection.schema_editor() as editor:
        editor.create_model(Item)
    Item.objects.create(id=1, stock=5)
    assert site.serve(example["buy"]).post("/", {"item": 1}).status_code == 200
    assert (site.begins, Item.objects.get().stock, len(mail.outbox)) == (["CONCURRENT"], 4, 1)
