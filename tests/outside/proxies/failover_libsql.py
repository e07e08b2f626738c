"""A transaction that records a key, so that ../drivers/examples/retry.py may repeat it after a lost response."""
import os
import uuid

import libsql
from retry import retry


def deposit(account: int, amount: int) -> None:
    key = str(uuid.uuid4())

    def transaction() -> None:
        db = libsql.connect(os.environ["FERROLITE_URL"], auth_token=os.environ["FERROLITE_TOKEN"])
        try:
            db.execute("BEGIN IMMEDIATE")
            if not db.execute("SELECT 1 FROM done WHERE key = ?", (key,)).fetchone():
                db.execute("INSERT INTO done VALUES (?)", (key,))
                db.execute("UPDATE accounts SET balance = balance + ? WHERE id = ?", (amount, account))
            db.commit()
        finally:
            db.close()

    retry(transaction, is_repeatable=True)
