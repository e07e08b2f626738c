"""A transaction with the driver `libsql`."""
import os

import libsql
from retry import retry


def deposit(id, amount):
    def transaction():
        db = libsql.connect("http://localhost:4001", auth_token=os.environ.get("FERROLITE_TOKEN", ""))
        try:
            db.execute("BEGIN IMMEDIATE")
            (balance,) = db.execute("SELECT balance FROM accounts WHERE id = ?", (id,)).fetchone()
            db.execute("UPDATE accounts SET balance = ? WHERE id = ?", (balance + amount, id))
            db.commit()
        finally:
            db.close()
    retry(transaction)
