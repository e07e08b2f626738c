"""`python overlaps.py ACCOUNT`: what `overlaps.mjs` does, for one transaction in SQLAlchemy."""
import contextlib
import json
import sys

from sqlalchemy.orm import Mapped, Session, mapped_column
from with_sqlalchemy import Account, Base, engine


class History(Base):
    __tablename__ = "history"
    id: Mapped[int] = mapped_column(primary_key=True)
    account: Mapped[int]


def deposit(session: Session, account: int) -> int:
    session.get_one(Account, account).balance += 1
    session.add(row := History(account=account))
    session.flush()
    return row.id


def commit(session: Session) -> str:
    try:
        session.commit()
    except ValueError as error:
        with contextlib.suppress(ValueError):
            session.close()
        return repr(error)
    return "ok"


print("ready", flush=True)
while sys.stdin.readline():
    session = Session(engine)
    print(json.dumps([deposit(session, int(sys.argv[1]))]), flush=True)
    sys.stdin.readline()
    print(json.dumps([commit(session)]), flush=True)
