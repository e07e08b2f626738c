"""A transaction with SQLAlchemy and `sqlalchemy-libsql`."""
import os

from retry import retry
from sqlalchemy import create_engine, event
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

engine = create_engine("sqlite+libsql://localhost:4001", connect_args={"auth_token": os.environ.get("FERROLITE_TOKEN", "")})

# The driver would begin only at the first write, and leave the reads before it outside the transaction.
@event.listens_for(engine, "begin")
def begin(connection):
    connection.exec_driver_sql("BEGIN IMMEDIATE")

class Base(DeclarativeBase):
    pass

class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]

def deposit(id, amount):
    def transaction():
        with Session(engine) as session, session.begin():
            session.get_one(Account, id).balance += amount
    retry(transaction)
