"""What applications expect of Python's libsql and of SQLAlchemy. `run.py` sets FERROLITE_URL and, if there are users, the tokens."""
import concurrent.futures
import datetime
import os
import unittest

import libsql
import sqlalchemy as sa
from retry import retry
from sqlalchemy import orm
from with_sqlalchemy import engine

TOKEN = os.environ.get("FERROLITE_TOKEN", "")


def connect(token=TOKEN):
    return libsql.connect(os.environ["FERROLITE_URL"], auth_token=token)


def names(db):
    return [name for (name,) in db.execute("SELECT name FROM people ORDER BY id").fetchall()]


class Libsql(unittest.TestCase):
    def setUp(self):
        self.db = connect()
        self.addCleanup(self.db.close)
        self.db.executescript("DROP TABLE IF EXISTS people; CREATE TABLE people (id INTEGER PRIMARY KEY, name UNIQUE);")

    def add(self, name):
        return self.db.execute("INSERT INTO people(name) VALUES(?)", (name,))

    def test_values_keep_their_types(self):
        values = [None, -2**31, 2**31 - 1, 0.1, 3.0, "", "'\"\\\nü漢😀", b"", b"\0\xff\xfe?"]
        self.db.executemany("INSERT INTO people(name) VALUES(?)", [(value,) for value in values])
        self.db.commit()
        self.assertEqual(repr(names(connect())), repr(values))
        # The driver sends larger integers as floats.
        self.assertEqual(self.db.execute("SELECT ?, CAST(? AS INTEGER)", (2**31, str(2**63 - 1))).fetchall(), [(2.0**31, 2**63 - 1)])

    def test_results_have_counts_and_names(self):
        cursor = self.add("ann")
        self.assertEqual((cursor.lastrowid, cursor.rowcount), (1, 1))
        cursor = self.db.execute("INSERT INTO people(name) VALUES('bob') RETURNING id, name")
        self.assertEqual(([column[0] for column in cursor.description], cursor.fetchall()), (["id", "name"], [(2, "bob")]))
        self.db.commit()
        self.assertEqual(names(connect()), ["ann", "bob"])

    def test_only_a_commit_makes_writes_visible(self):
        for end in (self.db.rollback, self.db.commit):
            self.add(end.__name__)
            self.assertEqual((self.db.in_transaction, names(self.db), names(connect())), (True, [end.__name__], []))
            end()
            self.assertFalse(self.db.in_transaction)
        self.assertEqual(names(connect()), ["commit"])

    def test_a_transaction_survives_errors_and_savepoints(self):
        self.add("ann")
        self.assertRaisesRegex(ValueError, "UNIQUE constraint failed: people.name.*SQLITE_CONSTRAINT", self.add, "ann")
        self.assertRaisesRegex(ValueError, "no such table: missing", self.db.execute, "SELECT * FROM missing")
        self.db.execute("SAVEPOINT one")
        self.add("bob")
        self.db.execute("ROLLBACK TO one")
        self.db.commit()
        self.assertEqual(names(connect()), ["ann"])

    def test_a_connection_survives_a_conflict(self):
        self.add("ann")
        other = connect()
        other.execute("INSERT INTO people(name) VALUES('ann')")
        other.commit()
        self.assertRaisesRegex(ValueError, "SQLITE_BUSY", self.db.commit)
        self.db.rollback()
        self.add("bob")
        self.db.commit()
        self.assertEqual(names(other), ["ann", "bob"])

    def test_a_pragma_lasts_for_the_transaction_that_begins_with_it(self):
        self.db.executescript("PRAGMA foreign_keys = OFF; BEGIN")
        self.add("ann")
        self.assertEqual([db.execute("PRAGMA foreign_keys").fetchall() for db in (self.db, connect())], [[(0,)], [(1,)]])
        self.db.commit()

    def test_an_embedded_replica_is_refused(self):
        with self.assertRaisesRegex(ValueError, "does not support embedded replicas"):
            libsql.connect("replica.db", sync_url=os.environ["FERROLITE_URL"], auth_token=TOKEN)

    if "READER_TOKEN" in os.environ:
        def test_users_have_their_permissions(self):
            self.assertRaisesRegex(ValueError, "401", names, connect(""))
            reader = connect(os.environ["READER_TOKEN"])
            self.assertEqual(names(reader), [])
            self.assertRaisesRegex(ValueError, "AUTH", reader.execute, "DROP TABLE people")


class Base(orm.DeclarativeBase):
    pass


class Author(Base):
    __tablename__ = "authors"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    name: orm.Mapped[str] = orm.mapped_column(unique=True)
    added: orm.Mapped[datetime.datetime] = orm.mapped_column(server_default=sa.func.now())
    books: orm.Mapped[list["Book"]] = orm.relationship(passive_deletes="all")


class Book(Base):
    __tablename__ = "books"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    author: orm.Mapped[int] = orm.mapped_column(sa.ForeignKey("authors.id", ondelete="CASCADE"), index=True)
    details: orm.Mapped[dict] = orm.mapped_column(sa.JSON)


class SqlAlchemy(unittest.TestCase):
    def setUp(self):
        Base.metadata.drop_all(engine)
        Base.metadata.create_all(engine)

    def test_objects_are_stored_and_deleted_with_their_children(self):
        with orm.Session(engine) as session:
            author = Author(name="ann", books=[Book(details={"pages": 1}), Book(details={"pages": 2})])
            session.add(author)
            session.flush()
            added = author.added
            session.commit()
            self.assertEqual((author.added, [book.details["pages"] for book in author.books]), (added, [1, 2]))
            session.delete(author)
            session.commit()
            self.assertEqual(session.scalars(sa.select(Book)).all(), [])

    def test_a_nested_transaction_is_rolled_back_alone(self):
        with orm.Session(engine) as session:
            session.add(Author(name="ann"))
            with self.assertRaisesRegex(ValueError, "UNIQUE"), session.begin_nested():
                session.add(Author(name="bob"))
                session.flush()
                session.add(Author(name="ann"))
            session.commit()
            self.assertEqual(session.scalars(sa.select(Author.name)).all(), ["ann"])

    def test_threads_write_without_conflicts(self):
        attempts = []

        def add_next():
            with orm.Session(engine) as session, session.begin():
                attempts.append(session.scalar(sa.select(sa.func.count(Author.id))))
                session.add(Author(name=str(attempts[-1])))

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(retry, [add_next] * 8))
        self.assertEqual(attempts, list(range(8)))

    def test_the_schema_is_reflected(self):
        books = sa.Table("books", sa.MetaData(), autoload_with=engine)
        self.assertEqual([column.name for column in books.columns], ["id", "author", "details"])
        self.assertEqual([key.target_fullname for key in books.foreign_keys], ["authors.id"])
        self.assertEqual([index.name for index in books.indexes], ["ix_books_author"])
        self.assertFalse(sa.inspect(engine).has_table("missing"))


if __name__ == "__main__":
    unittest.main()
