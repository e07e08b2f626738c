"""All that SQLAlchemy requires of SQLite, but for these."""
from default_requirements import DefaultRequirements
from sqlalchemy.testing import exclusions


def lacking(why):
    return property(lambda _: exclusions.closed(why))


class Requirements(DefaultRequirements):
    schemas = lacking("a cluster has one database, and no ATTACH")
