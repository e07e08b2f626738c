"""SQL for dates, times and durations. Formats are parameters, because Django unescapes a percent sign a varying number of times."""
import functools
import importlib.resources
import zoneinfo
from collections.abc import Sequence
from pathlib import Path
from typing import Any, TypeVar

from django.conf import settings
from django.db import DatabaseError, OperationalError
from django.db.backends.sqlite3 import operations
from django.db.backends.utils import split_tzname_delta

from ferrolite._statements import adapt

from .compose import Sql, compose, param

T = TypeVar("T")

NUMBER = "CAST(strftime({1}, {0}) AS INTEGER)"
EXTRACTIONS = {
    "year": (NUMBER, "%Y"),
    "iso_year": (NUMBER, "%G"),
    "quarter": (f"(({NUMBER} + 2) / 3)", "%m"),
    "month": (NUMBER, "%m"),
    "week": (NUMBER, "%V"),
    "week_day": (f"({NUMBER} + 1)", "%w"),
    "iso_week_day": (NUMBER, "%u"),
    "day": (NUMBER, "%d"),
    "hour": (NUMBER, "%H"),
    "minute": (NUMBER, "%M"),
    "second": (NUMBER, "%S"),
}
# The modifiers that go to the first day.
FIRST_DAYS = {
    "year": ", 'start of year'",
    "quarter": ", 'start of month', '-' || substr('012012012012', substr(date({0}), 6, 2), 1) || ' months'",
    "month": ", 'start of month'",
    "week": ", '-6 days', 'weekday 1'",
    "day": "",
}
TIMES = {"hour": "%H:00:00", "minute": "%H:%M:00", "second": "%H:%M:%S"}
DURATIONS = {"+": "time_add({}, {})", "-": "time_add({}, -({}))", "*": "({} * {})", "/": "(CAST({} AS REAL) / {})"}


@functools.cache
def zone(name: str) -> Sql:
    """The rules that `zoneinfo` has for a zone. They are sent with the statement, so all replicas use the same."""
    zoneinfo.ZoneInfo(name)  # It refuses an unknown name, and a path that leaves its directory.
    paths = (Path(folder, name) for folder in zoneinfo.TZPATH)
    return param((next(filter(Path.is_file, paths), None) or importlib.resources.files("tzdata.zoneinfo").joinpath(name)).read_bytes())


def chosen(table: dict[str, T], lookup_type: str) -> T:
    if lookup_type.lower() not in table:
        raise OperationalError(f"Unsupported lookup type: {lookup_type!r}")
    return table[lookup_type.lower()]


def quoted(value: Any) -> str:
    """As SQLite's `quote()`."""
    value = adapt(value)
    if isinstance(value, str):
        return "'" + value.replace("'", "''") + "'"
    if isinstance(value, int):
        return int.__repr__(value)
    if isinstance(value, bytes | bytearray | memoryview):
        return f"X'{value.hex().upper()}'"
    return "NULL" if value is None else repr(value)


class DatabaseOperations(operations.DatabaseOperations):
    compiler_module = "ferrolite.django.compiler"

    def _local(self, sql: str, params: Sequence[Any], tzname: str | None) -> Sql:
        value: Sql = (sql, params)
        stored = self.connection.timezone_name
        if not tzname or not settings.USE_TZ or tzname == stored:
            return value
        name, sign, offset = split_tzname_delta(tzname)
        if offset:
            hours, minutes = map(int, offset.split(":"))
            value = compose(f"time_add({{0}}, {sign}{(hours * 60 + minutes) * 60_000_000})", value)
        return value if name in ("", stored) else compose("convert_zone({0}, {1}, {2})", value, zone(stored), zone(name))

    def date_extract_sql(self, lookup_type: str, sql: str, params: Any) -> Any:
        return self.datetime_extract_sql(lookup_type, sql, params, None)

    def time_extract_sql(self, lookup_type: str, sql: str, params: Any) -> Any:
        return self.datetime_extract_sql(lookup_type, sql, params, None)

    def datetime_extract_sql(self, lookup_type: str, sql: str, params: Any, tzname: str | None) -> Any:
        template, form = chosen(EXTRACTIONS, lookup_type)
        return compose(template, self._local(sql, params, tzname), param(form))

    def date_trunc_sql(self, lookup_type: str, sql: str, params: Any, tzname: str | None = None) -> Any:
        return compose(f"date({{0}}{chosen(FIRST_DAYS, lookup_type)})", self._local(sql, params, tzname))

    def time_trunc_sql(self, lookup_type: str, sql: str, params: Any, tzname: str | None = None) -> Any:
        return compose("strftime({1}, {0})", self._local(sql, params, tzname), param(chosen(TIMES, lookup_type)))

    def datetime_trunc_sql(self, lookup_type: str, sql: str, params: Any, tzname: str | None) -> Any:
        if form := TIMES.get(lookup_type.lower()):
            return compose("strftime({1}, {0})", self._local(sql, params, tzname), param(f"%Y-%m-%d {form}"))
        return compose("({0} || ' 00:00:00')", self.date_trunc_sql(lookup_type, sql, params, tzname))

    def datetime_cast_date_sql(self, sql: str, params: Any, tzname: str | None) -> Any:
        return self.date_trunc_sql("day", sql, params, tzname)

    def datetime_cast_time_sql(self, sql: str, params: Any, tzname: str | None) -> Any:
        # `time_add` writes a fraction as Python does.
        return compose("substr(time_add({0}, 0), 12)", self._local(sql, params, tzname))

    def combine_duration_expression(self, connector: str, sub_expressions: list[str]) -> str:
        if connector not in DURATIONS:
            raise DatabaseError(f"Invalid connector for timedelta: {connector}.")
        if len(sub_expressions) > 2:
            raise ValueError("Too many params for timedelta operations.")
        return DURATIONS[connector].format(*sub_expressions)

    def subtract_temporals(self, internal_type: str, lhs: Any, rhs: Any) -> Any:
        return compose("time_diff({0}, {1})", lhs, rhs)

    def force_group_by(self) -> list[str]:
        return []

    def _quote_params_for_last_executed_query(self, params: Sequence[Any]) -> tuple[str, ...]:
        """Django would send a query for this."""
        return tuple(map(quoted, params))
