"""What Django's own tests leave out: many more dates, the same results as its SQLite backend, and the commands of a project."""
import contextlib
import datetime
import os
import random
import subprocess
import sys
import zoneinfo

import django
import pytest
from django.conf import settings
from django.db import OperationalError, connections, models, transaction
from django.db.models import F, Value, functions
from pyexamples import examples_of

ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Asia/Kathmandu", "Pacific/Apia", "Etc/GMT+5"]
OFFSETS = [datetime.timezone(datetime.timedelta(minutes=minutes)) for minutes in (330, -30)]
PARTS = ["year", "iso_year", "quarter", "month", "week", "week_day", "iso_week_day", "day", "hour", "minute", "second"]

settings.configure(USE_TZ=True, DATABASES={
    "default": {"ENGINE": "ferrolite.django"},
    "sqlite": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
})
django.setup()


class Event(models.Model):
    id = models.IntegerField(primary_key=True)
    at = models.DateTimeField(null=True)
    day = models.DateField(null=True)
    time = models.TimeField(null=True)
    span = models.DurationField(null=True)
    text = models.TextField(null=True)
    number = models.IntegerField(null=True)
    local_year = models.GeneratedField(
        expression=functions.ExtractYear("at", tzinfo=zoneinfo.ZoneInfo("Pacific/Apia")), output_field=models.IntegerField(), db_persist=True)

    class Meta:
        app_label = "events"
        indexes = (models.Index(functions.TruncHour("at", tzinfo=zoneinfo.ZoneInfo("Asia/Kathmandu")), functions.MD5("text"), name="by_hour"),)


def events():
    rng = random.Random(1)
    # The ends of years, changes of the clocks, and the day that Samoa has skipped.
    days = [(2020, 12, 31), (2021, 1, 3), (2024, 2, 29), (2021, 3, 28), (2021, 10, 31), (2060, 11, 7), (2011, 12, 30), (1969, 12, 31), (1890, 3, 31)]
    yield Event(id=0)
    for number in range(1, 300):
        at = datetime.datetime(*rng.choice(days), tzinfo=datetime.UTC)
        at += datetime.timedelta(minutes=30 * rng.randrange(-48, 96), microseconds=rng.choice([0, -1, 500, rng.randrange(10**13)]))
        span = datetime.timedelta(microseconds=rng.randrange(10 ** rng.randrange(1, 14)))
        yield Event(id=number, at=at, day=at.date(), time=at.time(), span=span, text=rng.choice(["", "a", "é😀%s", "00 long"]), number=rng.randrange(9))


@pytest.fixture
def both(urls):
    """Compares an expression with Django's SQLite backend."""
    def compare(query):
        ours, theirs = (list(query(Event.objects.using(alias).order_by("id"))) for alias in connections)
        assert ours == theirs

    connections["default"].settings_dict["NAME"] = ",".join(urls)
    for connection in connections.all():
        with connection.schema_editor() as editor:
            editor.create_model(Event)
        Event.objects.using(connection.alias).bulk_create(events())
    yield compare
    with connections["sqlite"].schema_editor() as editor:
        editor.delete_model(Event)
    connections.close_all()


def test_dates_in_many_zones(both):
    for zone in [*map(zoneinfo.ZoneInfo, ZONES), *OFFSETS]:
        both(lambda rows, zone=zone: rows.values_list(
            *(functions.Extract("at", part, tzinfo=zone) for part in PARTS),
            # As text, because Django refuses a result that the zone has skipped.
            *(functions.Cast(functions.Trunc("at", part, tzinfo=zone), models.TextField()) for part in PARTS if "_" not in part),
            functions.TruncDate("at", tzinfo=zone),
            functions.TruncTime("at", tzinfo=zone),
            functions.Trunc("at", "quarter", models.DateField(), tzinfo=zone),
            functions.Trunc("at", "minute", models.TimeField(), tzinfo=zone),
        ))
    both(lambda rows: rows.values_list("local_year", functions.TruncWeek("day"), functions.ExtractSecond("time"), functions.TruncSecond("time")))


def test_durations_texts_and_aggregates(both):
    as_date = {"output_field": models.DateField()}
    both(lambda rows: rows.values_list(
        F("at") + F("span"), F("span") + F("at"), F("at") - F("span"), F("at") - Value(datetime.datetime(2000, 1, 1, tzinfo=datetime.UTC)),
        models.ExpressionWrapper(F("day") + F("span"), **as_date), models.ExpressionWrapper(F("day") - F("span"), **as_date),
        F("time") - Value(datetime.time(12)), models.ExpressionWrapper(F("span") / 7, models.DurationField()),
        functions.LPad("text", F("number"), Value("0é")), functions.RPad("text", F("number") + 1, "text"), functions.LPad("text", 5, Value("")),
        functions.Repeat("text", F("number")), functions.Repeat(Value("a"), F("number")), functions.Reverse("text"),
        F("number").bitxor(F("id") - 5),
        *(getattr(functions, name)("text") for name in ("MD5", "SHA1", "SHA224", "SHA256", "SHA384", "SHA512")),
    ))
    both(lambda rows: rows.filter(id__gt=0).values("number").order_by("number").annotate(a=models.Variance("id"), b=models.Variance("id", sample=True)))


def test_regular_expressions_find_what_they_find_on_sqlite(both):
    for alias in connections:
        texts = ["Émile", "émile\n", "STRAẞE", "Ǆ ٣", "a-b", "ΟΔΟΣ odos", "İı", "\u212a", "\x1c"]
        Event.objects.using(alias).bulk_create(Event(id=1000 + number, text=text) for number, text in enumerate(texts))
    for pattern in [r"\W", "^émile$", r"e\Z", r"^\w+\s\d$", r"\bοδος\b", r"m\Bi", "[j-l]|ß", "i{2}", r"(?a:\w)-", r"^\s", "%s", r"^(\w+-?){2,40}$"]:
        for lookup in ("text__regex", "text__iregex"):
            both(lambda rows, where=models.Q((lookup, pattern)): rows.filter(where).values_list("id"))  # noqa: B008
    both(lambda rows: rows.filter(id=1004, text__iregex=F("text")).values_list("id"))
    for pattern, why in [(r"(a)\1", "backreference"), (r"e$\s", "newline"), ("(", "invalid"), (F("text"), "Pass it as a value")]:
        with pytest.raises(OperationalError, match=why):
            Event.objects.filter(text__iregex=pattern).count()


def test_all_replicas_store_the_same_local_and_random_values(both, cluster):
    with transaction.atomic():
        Event.objects.update(day=functions.TruncDate("at", tzinfo=zoneinfo.ZoneInfo("Pacific/Apia")), text=functions.Random())
    numbers = {float(text) for text in Event.objects.values_list("text", flat=True)}
    assert len(numbers) == 300
    assert 0 <= min(numbers) < 0.1
    assert 0.9 < max(numbers) < 1
    cluster.verify()


def lose_for_good():
    """No replay has the same result."""
    Event.objects.values_list(functions.Random()).first()
    connections["default"].connection._session.lose("its node has died")


@pytest.mark.parametrize("is_unwanted", [False, True])
def test_a_lost_transaction_is_replayed_unless_it_is_to_be_rolled_back(both, is_unwanted):
    with transaction.atomic():
        Event.objects.create(id=1000)
        transaction.set_rollback(is_unwanted)
        connections["default"].connection._session.lose("its node has died")
    assert Event.objects.filter(id=1000).exists() != is_unwanted


def test_a_lost_transaction_fails_even_if_the_application_hides_the_error(both):
    with pytest.raises(OperationalError, match="nothing of it is stored"), transaction.atomic():
        Event.objects.create(id=1000)
        lose_for_good()
        with contextlib.suppress(OperationalError):
            Event.objects.create(id=1001)
    assert not Event.objects.filter(id__gte=1000).exists()


def test_a_failed_commit_fails_again(both):
    transaction.set_autocommit(False)
    Event.objects.create(id=1000)
    lose_for_good()
    for _ in range(2):
        with pytest.raises(OperationalError, match="nothing of it is stored"):
            transaction.commit()
    transaction.rollback()
    transaction.set_autocommit(True)
    assert not Event.objects.filter(id=1000).exists()


def test_features_and_operations_follow_the_name():
    connection = connections["default"].copy()
    for name, package in [("http://localhost:1", "ferrolite"), (":memory:", "django")] * 2:
        connection.settings_dict["NAME"] = name
        assert {type(it).__module__.split(".")[0] for it in (connection.ops, connection.features) * 2} == {package}
    connection.ops = own = object()
    assert connection.ops is own


@pytest.mark.parametrize("sql", ["SELECT %s, '%s0'", "SELECT %s, '%%s', '%%%s', 7 %% 4", "SELECT %s, 7 % 4, '%d'"])
def test_placeholders_and_percent_signs(urls, sql):
    ours, theirs = connections["default"].copy(), connections["sqlite"].copy()
    ours.settings_dict["NAME"] = ",".join(urls)
    with contextlib.closing(ours), ours.cursor() as own, theirs.cursor() as other:
        assert own.execute(sql, ["%s"]).fetchall() == other.execute(sql, ["%s"]).fetchall()
    theirs.connection.close()


@pytest.mark.parametrize("option", ["isolation_level", "transaction_mode"])
def test_the_options_of_the_driver_work(both, option):
    for name, begin in [(connections["default"].settings_dict["NAME"], "BEGIN CONCURRENT"), (":memory:", "BEGIN IMMEDIATE")]:
        connection, traced = connections["default"].copy(), []
        connection.settings_dict |= {"NAME": name, "OPTIONS": {option: "concurrent", "level": "auto", "timeout": 90}}
        connection.ensure_connection()
        connection.connection.set_trace_callback(traced.append)
        connection.set_autocommit(False, force_begin_transaction_with_broken_autocommit=True)
        connection.connection.close()
        assert traced[0] == begin


# Parallel workers share one pipe, so each prints its line as one string.
APP_TESTS = """
from django.contrib.auth.models import User
from django.db import connection
from django.db.models.functions import MD5
from django.test import TestCase

class Tests(TestCase):
    def test_one(self):
        User.objects.create(username="a")
        self.assertEqual(User.objects.annotate(h=MD5("username")).get(date_joined__month__gt=0).h[:4], "0cc1")
        print(f"connected by {type(connection.connection).__module__}")

class MoreTests(Tests):
    pass
"""


@pytest.fixture
def manage(tmp_path, urls, server):
    """Runs a command of a project that has the settings of the manual."""
    def run(*arguments, name=urls, test_name=None, fails=False, module="django", **variables):
        (tmp_path / "project.py").write_text(f"""from settings import *
DATABASES["default"] |= {{"NAME": {",".join(name)!r}, "USER": "", "OPTIONS": {{}}, "TEST": {{"NAME": {test_name!r}}}}}
INSTALLED_APPS, SECRET_KEY = ["django.contrib.auth", "django.contrib.contenttypes"], "key"
""")
        variables |= {"DJANGO_SETTINGS_MODULE": "project", "RQLITE_USER": ":", "PATH": f"{tmp_path}:{os.environ['PATH']}"}
        done = subprocess.run([sys.executable, "-m", module, *arguments], cwd=tmp_path, env=os.environ | variables, capture_output=True,
                              stdin=subprocess.DEVNULL, text=True, check=False)
        assert bool(done.returncode) == fails, done.stdout + done.stderr
        return done.stdout + done.stderr

    (tmp_path / "settings.py").write_text(examples_of("docs/python.md")["settings.py"])
    (tmp_path / "tests.py").write_text(APP_TESTS)
    (tmp_path / "ferrolite").symlink_to(server)
    return run


def test_a_project_migrates_and_dumps_more_than_a_response_holds(manage, connect):
    manage("migrate")
    with connect() as db:
        db.execute("""WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n LIMIT 400)
                      INSERT INTO django_content_type(app_label, model) SELECT i, hex(zeroblob(25000)) FROM n""")
    assert manage("dumpdata", "contenttypes", "--format", "jsonl").count("0" * 50_000) == 400
    assert "404" in manage("dbshell", "--", "SELECT count(*) FROM django_content_type")


def test_tests_run_in_memory_or_on_a_cluster_that_is_empty(manage, urls, connect):
    tables = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*'"
    assert "connected by sqlite3" in manage("test", "--parallel", "2")
    assert "shares a node" in manage("test", test_name=urls[1], fails=True)
    # Different nodes of one cluster: only the tables show that it is in use.
    apart = {"name": urls[:1], "test_name": urls[1]}
    assert "connected by ferrolite" in manage("test", **apart)
    assert connect().execute(tables).fetchall() == []
    connect().execute("CREATE TABLE precious(a)")
    assert "Tests need an empty cluster" in manage("test", "--noinput", **apart, fails=True)
    connect().execute("DROP TABLE precious")
    assert "cannot run with --parallel" in manage("test", "--parallel", "2", **apart, fails=True)
    assert "connected by ferrolite" in manage("test", "--noinput", **apart)


@pytest.mark.parametrize(("flags", "variables"), [(["-n", "1"], {}), (["--reuse-db"], {"TOX_PARALLEL_ENV": "py311"})])
def test_parallel_runs_of_pytest_stay_in_memory(manage, urls, connect, flags, variables):
    assert "connected by sqlite3" in manage("tests.py", "-rP", *flags, module="pytest", **variables)
    assert "pytest -n or tox -p" in manage("tests.py", "--tb=line", *flags, module="pytest", name=urls[:1], test_name=urls[1], fails=True, **variables)
    assert connect().execute("SELECT name FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'").fetchall() == []


def test_parallel_tests_need_no_fork(manage, tmp_path):
    with (tmp_path / "settings.py").open("a") as file:
        file.write("\nimport multiprocessing\nmultiprocessing.set_start_method('spawn', force=True)\n")
    assert "connected by sqlite3" in manage("test", "--parallel", "2")
    assert not list(tmp_path.glob("*.sqlite3"))


def test_a_test_mirror_leaves_the_real_database(both):
    mirror = connections["default"].copy()
    assert mirror.introspection.table_names()
    mirror.creation.set_as_test_mirror({"NAME": ":memory:"})
    assert not mirror.introspection.table_names()
    mirror.connection.close()
