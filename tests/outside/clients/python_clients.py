"""pyrqlite, and SQLAlchemy through it, used as in their documentation. HOSTS: the nodes, separated by commas."""
import datetime
import os
import sqlite3
import time

import pyrqlite.dbapi2 as rqlite
from sqlalchemy import Column, ForeignKey, Integer, MetaData, String, Table, create_engine, inspect, select

LAG_MAX_S = 30


def tables(cursor):
    return [row[0] for row in cursor.execute("SELECT name FROM sqlite_master WHERE type='table'").fetchall()]


def birthday(cursor, name, level):
    row = cursor.execute("SELECT name, born FROM person WHERE name = :name", {"name": name}, consistency=level).fetchone()
    return row and row[1]


def birthday_in_own_copy(cursor, name):
    """Reads with level none until the row is there. A follower may not have it yet, and not even its table."""
    deadline = time.monotonic() + LAG_MAX_S
    while time.monotonic() < deadline:
        try:
            if born := birthday(cursor, name, "none"):
                return born
        except sqlite3.Error as error:
            if "no such table: person" not in str(error):
                raise
        time.sleep(0.01)
    raise AssertionError("the node does not have the row after %d s" % LAG_MAX_S)


def use_cursor(host, port):
    connection = rqlite.connect(host=host, port=port, detect_types=rqlite.PARSE_DECLTYPES)
    cursor = connection.cursor()
    # Delete everything, as test suites and small tools do between two runs.
    for table in tables(cursor):
        cursor.execute("DROP TABLE '%s'" % table)
    assert tables(cursor) == []
    assert cursor.execute("SELECT count(*) FROM sqlite_master").fetchone()[0] == 0
    cursor.execute("CREATE TABLE person(id INTEGER PRIMARY KEY, name TEXT UNIQUE, born DATE, photo BLOB)")
    people = [("Ada", datetime.date(1815, 12, 10), b"\x00\xff"), ("Grace's", datetime.date(1906, 12, 9), b"")]
    cursor.executemany("INSERT INTO person(name, born, photo) VALUES(?, ?, ?)", people)
    assert birthday_in_own_copy(cursor, "Grace's") == people[1][1]
    for level in ("weak", "linearizable", "strong"):
        assert birthday(cursor, "Grace's", level) == people[1][1]
    cursor.execute("UPDATE person SET name = upper(name)")
    assert cursor.rowcount == 2
    assert cursor.execute("PRAGMA table_info(person)").fetchall()[1][1] == "name"
    for wrong in ("INSERT INTO person(name) VALUES('ADA')", "SELECT nothing", "INSERT INTO nowhere VALUES(1)"):
        try:
            cursor.execute(wrong)
        except sqlite3.Error:
            continue
        raise AssertionError("%s: no error" % wrong)
    assert tables(cursor) == ["person"]
    cursor.execute("DROP TABLE person")
    connection.close()


def use_sqlalchemy(host, port):
    engine = create_engine("rqlite+pyrqlite://%s:%d/?detect_types=0" % (host, port))
    # The dialect does not ask for SQLite's version, but the way to find the columns of a table depends on it.
    engine.dialect._get_server_version_info = lambda connection: sqlite3.sqlite_version_info
    metadata = MetaData()
    author = Table("author", metadata, Column("id", Integer, primary_key=True), Column("name", String(30), unique=True))
    book = Table("book", metadata, Column("id", Integer, primary_key=True), Column("author_id", ForeignKey("author.id"), index=True))
    metadata.create_all(engine)
    metadata.create_all(engine)
    with engine.begin() as connection:
        connection.execute(author.insert(), [{"name": "Ada"}, {"name": "Grace"}])
        connection.execute(book.insert().values(author_id=2))
        assert connection.execute(select(author.c.name).join(book)).fetchall() == [("Grace",)]
    found = inspect(engine)
    assert found.get_table_names() == ["author", "book"]
    assert found.get_foreign_keys("book")[0]["referred_table"] == "author"
    assert [index["name"] for index in found.get_indexes("book")] == ["ix_book_author_id"]
    reflected = MetaData()
    reflected.reflect(engine)
    reflected.drop_all(engine)
    assert inspect(engine).get_table_names() == []


def main():
    hosts = os.environ["HOSTS"].split(",")
    for host in hosts:
        name, port = host.split(":")
        use_cursor(name, int(port))
        use_sqlalchemy(name, int(port))
    print("%d node(s) used" % len(hosts))


main()
