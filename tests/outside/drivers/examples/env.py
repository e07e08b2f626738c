"""Makes a migration of Alembic atomic, and switches foreign keys off for all of it."""
import os

from alembic import context
from sqlalchemy import create_engine, event
from with_sqlalchemy import Base

engine = create_engine("sqlite+libsql://localhost:4001", connect_args={"auth_token": os.environ.get("FERROLITE_TOKEN", "")})

@event.listens_for(engine, "begin")
def begin(connection):
    connection.connection.cursor().executescript("PRAGMA foreign_keys = OFF; BEGIN IMMEDIATE")

with engine.begin() as connection:
    context.configure(connection, target_metadata=Base.metadata, render_as_batch=True)
    context.run_migrations()
