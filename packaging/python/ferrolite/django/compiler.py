"""Compiles the functions that Django's SQLite backend defines in Python into those of the server."""
import contextlib
import sqlite3
from typing import Any

from django.core.exceptions import FieldError
from django.db import OperationalError
from django.db.models import Func
from django.db.models.expressions import Combinable, CombinedExpression
from django.db.models.functions import Random
from django.db.models.lookups import Regex
from django.db.models.sql import compiler

from ferrolite._regexp import checked, for_server

from .compose import Sql, compose, param

HASHES = ("MD5", "SHA1", "SHA224", "SHA256", "SHA384", "SHA512")
FILLING = "replace(hex(zeroblob({1})), '00', {2})"
# By name and number of arguments. The server's own `sha256` returns a blob.
TEMPLATES = {
    **{(name, 1): f"nullif(lower(hex(digest({{0}}, '{name}'))), '')" for name in HASHES},
    ("BITXOR", 2): "((({0}) | ({1})) & ~(({0}) & ({1})))",
    ("COT", 1): "(1 / tan({0}))",
    ("LPAD", 3): f"substr(substr({FILLING}, 1, max(({{1}}) - length({{0}}), 0)) || ({{0}}), 1, {{1}})",
    ("RAND", 0): f"((random() & {2**53 - 1}) / {2**53}.0)",
    ("REPEAT", 2): "iif(({1}) IS NULL, NULL, replace(hex(zeroblob({1})), '00', {0}))",
    ("RPAD", 3): f"substr(({{0}}) || {FILLING}, 1, {{1}})",
    ("UUIDV4", 0): "replace(uuid4(), '-', '')",
}


def function_of(node: Any) -> str | None:
    """The function that Django would call for a node, unless the application has its own SQL for it."""
    if isinstance(node, Random):
        return "RAND"
    if isinstance(node, CombinedExpression) and node.connector == Combinable.BITXOR:
        return "BITXOR"
    if isinstance(node, Func) and node.extra.get("template", node.template) == Func.template and type(node).as_sqlite is Func.as_sqlite:
        return str(node.extra.get("function", node.function)).upper()
    return None


class SQLCompiler(compiler.SQLCompiler):
    def compile_regex(self, node: Any) -> Sql:
        """On SQLite, Django searches with Python's `re`."""
        text, (sql, params) = node.process_lhs(self, self.connection), node.process_rhs(self, self.connection)
        flags = "(?i)" if node.lookup_name == "iregex" else ""
        if sql != "%s":
            return compose("{0} REGEXP " + checked("{0}", "{1}"), text, (f"'{flags}' || {sql}", params))
        try:
            return compose("{0} REGEXP {1}", text, param(for_server(f"{flags}{params[0]}")))
        except sqlite3.OperationalError as error:
            raise OperationalError(*error.args) from None

    def compile(self, node: Any) -> Any:
        if getattr(type(node), "as_sql", None) is Regex.as_sql and not hasattr(node, "as_sqlite"):
            return self.compile_regex(node)
        name = function_of(node)
        if not name or not (template := TEMPLATES.get((name, len(node.get_source_expressions())))):
            return super().compile(node)
        with contextlib.suppress(FieldError):
            if node.output_field.get_internal_type() == "DecimalField":
                template = f"(CAST({template} AS NUMERIC))"
        return compose(template, *map(self.compile, node.get_source_expressions()))


class SQLInsertCompiler(compiler.SQLInsertCompiler, SQLCompiler):
    pass


class SQLDeleteCompiler(compiler.SQLDeleteCompiler, SQLCompiler):
    pass


class SQLUpdateCompiler(compiler.SQLUpdateCompiler, SQLCompiler):
    pass


class SQLAggregateCompiler(compiler.SQLAggregateCompiler, SQLCompiler):
    pass
