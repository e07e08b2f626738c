"""What differs from Django's SQLite backend. That one judges some features by the SQLite of this process, which may be older than any server's."""
from django.db.backends.sqlite3 import features


class DatabaseFeatures(features.DatabaseFeatures):
    can_alter_table_drop_column = True
    can_return_columns_from_insert = True
    supports_aggregate_order_by_clause = True
    supports_json_field = True

    can_clone_databases = False
    supports_uuid7_function = False
