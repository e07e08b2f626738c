"""A plugin for the tests of other projects, whose databases come and go: each file that matches SUITE_FILES is the redirected one, emptied for each test."""
import contextlib
import fnmatch
import os
import sqlite3

import pytest

# The tests that must fail, by their reason.
EXCEPTIONS = {
    "the server refuses ATTACH": "db_tests.py::TestAttachDatabase::test_attach db_tests.py::TestAttachDatabase::test_attach_detach "
                                 "db_tests.py::TestAttachDatabase::test_sqlite_schema_support",
    "PRAGMAs for speed, such as cache_size, keep the node's value": "db_tests.py::TestDatabase::test_pragmas test_core.py::test_pragmas",
    "page_count includes the cluster's own pages": "test_core.py::test_size_limit_with_database test_core.py::test_cull_size_limit_0 test_core.py::test_custom_eviction_policy "
                                                   "test_core.py::test_least_recently_stored test_core.py::test_least_recently_used test_core.py::test_least_frequently_used",
    "it needs the file in its own directory": "test_core.py::test_integrity_check test_core.py::test_cleanup_dirs",
    "it needs two databases": "test_deque.py::test_init test_deque.py::test_reverse",
}
# It takes only the first rows of an endless query, which a node runs to its end.
ENDLESS = "test_walk_terminates_when_put_makes_the_parent_chain_cycle"
FILE, connect = os.environ["FERROLITE_REDIRECT"], sqlite3.connect
sqlite3.connect = lambda name, *more, **options: connect(FILE if fnmatch.fnmatch(name, os.environ["SUITE_FILES"]) else name, *more, **options)


def pytest_collection_modifyitems(items):
    for item in items:
        if item.name == ENDLESS:
            item.add_marker(pytest.mark.xfail(run=False))
        for reason, names in EXCEPTIONS.items():
            if f"{item.path.name}::{item.nodeid.partition('::')[2]}" in names.split():
                item.add_marker(pytest.mark.xfail(reason=reason, strict=True))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    """LangGraph's search by vectors loads an extension, which some builds of Python cannot do either."""
    try:
        return (yield)
    except (AttributeError, sqlite3.NotSupportedError) as error:
        if "enable_load_extension" in str(error) or "cannot load the extension" in str(error):
            pytest.xfail("it loads an extension")
        raise


@pytest.fixture(autouse=True)
def empty_database():
    with contextlib.closing(connect(FILE, timeout=30)) as db:
        drops = db.execute("""SELECT format('DROP %s IF EXISTS "%w";', type, name) FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'""")
        db.executescript("".join(sql for (sql,) in drops))
