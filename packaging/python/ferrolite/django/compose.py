"""Builds SQL in which an argument may occur several times."""
import re
from collections.abc import Sequence
from typing import Any

Sql = tuple[str, Sequence[Any]]


def compose(template: str, *arguments: Sql) -> tuple[str, tuple[Any, ...]]:
    """Replaces each `{N}` by that argument, and lists the parameters in the order of their placeholders."""
    params = tuple(param for number in re.findall(r"\{(\d)\}", template) for param in arguments[int(number)][1])
    return template.format(*(sql for sql, _ in arguments)), params


def param(value: object) -> Sql:
    return "%s", (value,)
