"""All that SQLAlchemy requires of SQLite, but for these."""
from default_requirements import DefaultRequirements
from sqlalchemy.testing import exclusions


def lacking(why):
    return property(lambda _: exclusions.closed(why))


class Requirements(DefaultRequirements):
    schemas = lacking("a cluster has one database, and no ATTACH")
    temp_table_reflection = temp_table_reflect_indexes = lacking("a temporary table ends with its transaction")
    temp_table_names = has_temp_table = temporary_views = temp_table_reflection
