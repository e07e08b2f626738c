"""The tests that SQLAlchemy has for all dialects."""
from sqlalchemy import Pool, event
from sqlalchemy.testing.suite import *

# The suite knows only the cursors of SQLAlchemy's own dialects.
ServerSideCursorsTest._is_server_side = lambda _, cursor: cursor.stream


@event.listens_for(Pool, "connect")
def _as_on_a_file(connection, _):
    """One schema has a foreign key to a column that is not unique."""
    connection.execute("PRAGMA foreign_keys = OFF")
