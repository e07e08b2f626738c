"""The Django backend: `"ENGINE": "ferrolite.django"`.

It is Django's SQLite backend on another driver. Where that calls functions written in Python, this one generates SQL for the server's own.
While tests run on an in-memory database, it is Django's backend unchanged.
"""
# The modules of Django's backend import each other, which works only if this one comes first.
import django.db.backends.sqlite3.base  # noqa: F401

from ._transact import transact

__all__ = ["transact"]
