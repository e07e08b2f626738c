"""SQLAlchemy's plugin for pytest, without its ATTACH of a second database to every SQLite connection."""
import re

import pytest
from sqlalchemy.dialects.sqlite import provision
from sqlalchemy.testing.plugin.pytestplugin import *

del provision.post_configure_engine.fns["sqlite"]


@pytest.fixture(autouse=True)
def _without_schemas(request):
    if re.match(r"test_check_constraint_\w+\[True|test_metadata\[.*True\]", request.node.name):
        pytest.skip("it uses a second schema, and does not declare that requirement")
