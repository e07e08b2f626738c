"""Prints the seconds that a Python program takes for one kind of work: `client.py URL NAME COUNT`."""
import sys
import time

import ferrolite
import sqlalchemy
from sqlalchemy import orm

URL, NAME, COUNT = sys.argv[1], sys.argv[2], int(sys.argv[3])
INSERT = "INSERT INTO invoices(customer, amount) VALUES (?, ?)"


class Base(orm.DeclarativeBase):
    pass


class Invoice(Base):
    __tablename__ = "invoices"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    amount: orm.Mapped[float]


def lookups() -> None:
    for at in range(COUNT):
        db.execute("SELECT * FROM invoices WHERE id = ?", (at,)).fetchall()


def rows() -> None:
    assert len(db.execute("SELECT * FROM invoices").fetchall()) == COUNT


def many() -> None:
    with db:
        db.executemany(INSERT, ((f"c{at}", at / 4) for at in range(COUNT)))


def transactions() -> None:
    for at in range(COUNT):
        with db:
            db.execute(INSERT, ("c", at))
            db.execute("UPDATE invoices SET paid = 1 WHERE id = last_insert_rowid()")


def script() -> None:
    db.executescript("BEGIN;" + "INSERT INTO invoices(customer) VALUES ('c');" * COUNT + "COMMIT")


def temporary() -> None:
    db.execute("BEGIN")
    db.execute("CREATE TEMP TABLE wanted AS SELECT id FROM invoices WHERE paid")
    db.execute("UPDATE invoices SET amount = 0 WHERE id IN wanted")
    db.execute("DROP TABLE wanted")
    db.commit()


def sessions() -> None:
    for at in range(1, COUNT + 1):
        with orm.Session(engine) as session, session.begin():
            session.get_one(Invoice, at).amount += 1


db = ferrolite.connect(URL)
sqlalchemy.dialects.registry.register("sqlite.ferrolite", "ferrolite.sqlalchemy", "Dialect")
engine = sqlalchemy.create_engine(URL.replace("http", "sqlite+ferrolite"))
with orm.Session(engine) as first:
    first.get(Invoice, 1)
began = time.monotonic()
globals()[NAME]()
print(time.monotonic() - began)
