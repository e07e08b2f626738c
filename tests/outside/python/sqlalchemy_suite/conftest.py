"""SQLAlchemy's plugin for pytest, without its ATTACH of a second database to every SQLite connection."""
from sqlalchemy.dialects.sqlite import provision
from sqlalchemy.testing.plugin.pytestplugin import *

del provision.post_configure_engine.fns["sqlite"]
