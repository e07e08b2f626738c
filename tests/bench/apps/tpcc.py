"""The transactions of ../load/tpcc.rs, statement for statement, through `ferrolite.transact` or psycopg. Money is in cents."""
import functools
import random
import time
from collections.abc import Callable
from typing import Any

import ferrolite
import psycopg

WAREHOUSES, ITEMS = 4, 100_000
C_NAME, C_CUSTOMER, C_ITEM = 223, 259, 7911
SYLLABLES = ("BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING")
OF_DISTRICT = "d_w_id = $1 AND d_id = $2"
OF_CUSTOMER = "c_w_id = $1 AND c_d_id = $2 AND c_id = $3"
OF_LINES = "ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3"
OF_STOCK = "s_w_id = $1 AND s_i_id = $2"


class UnknownItemError(Exception):
    """One new order in a hundred is rolled back."""


@functools.cache
def for_ferrolite(sql: str) -> str:
    return sql.replace("$", "?").replace(" FOR UPDATE", "")


class Terminal:
    """A connection to either server. SQL is written for PostgreSQL."""

    def __init__(self, is_postgres: bool, port: int, pause_s: float) -> None:
        self.is_postgres, self.pause_s = is_postgres, pause_s
        if is_postgres:
            self.connection: Any = psycopg.connect(host="127.0.0.1", port=port, user="bench", dbname="postgres", autocommit=True, prepare_threshold=0,
                                                   cursor_factory=psycopg.RawCursor)
        else:
            self.connection = ferrolite.connect(f"http://127.0.0.1:{port}")
        self.cursor = self.connection.cursor()

    def run(self, sql: str, *values: object) -> list[Any]:
        time.sleep(self.pause_s)
        self.cursor.execute(sql if self.is_postgres else for_ferrolite(sql), values)
        return self.cursor.fetchall() if sql.startswith("SELECT") or "RETURNING" in sql else []

    def one(self, sql: str, *values: object) -> Any:
        """Runs a statement that must return or change exactly one row."""
        rows = self.run(sql, *values)
        assert (len(rows) or self.cursor.rowcount) == 1, f"not one row: {sql} {values}"
        return rows and rows[0]

    def transact_on_postgres(self, function: Callable[[Any], int]) -> int:
        while True:
            try:
                with self.connection.transaction():
                    return function(self.connection)
            except (psycopg.errors.DeadlockDetected, psycopg.errors.SerializationFailure):
                continue

    def transact(self, body: Callable[["Terminal"], int]) -> tuple[int, int]:
        """Returns what the transaction has added, and the number of retries. BEGIN and COMMIT have their pauses too."""
        def attempt(_: object) -> int:
            nonlocal retries
            retries += 1
            added = body(self)
            time.sleep(self.pause_s)
            return added

        retries = -1
        time.sleep(self.pause_s)
        try:
            added = self.transact_on_postgres(attempt) if self.is_postgres else ferrolite.transact(self.connection, attempt)
        except UnknownItemError:
            added = 0
        return added, retries


def nurand(a: int, c: int, low: int, high: int) -> int:
    return ((random.randint(0, a) | random.randint(low, high)) + c) % (high - low + 1) + low


def warehouse(home: int, percent: int) -> int:
    """Returns another warehouse in `percent` of the calls."""
    return (home - 1 + random.randint(1, WAREHOUSES - 1)) % WAREHOUSES + 1 if random.randint(1, 100) <= percent else home


def draw_customer() -> int | str:
    """An id or a last name."""
    if random.randint(1, 100) > 60:
        return nurand(1023, C_CUSTOMER, 1, 3000)
    return "".join(SYLLABLES[int(digit)] for digit in f"{nurand(255, C_NAME, 0, 999):03}")


def customer_id(db: Terminal, w: int, d: int, customer: int | str) -> int:
    """Of those with one last name, it is the middle one by first name."""
    if isinstance(customer, int):
        return customer
    rows = db.run("SELECT c_id FROM customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $3 ORDER BY c_first", w, d, customer)
    return rows[(len(rows) - 1) // 2][0]


def draw_lines(w: int) -> list[tuple[int, int, int]]:
    """The item, the supplier and the quantity of each. Rows that are locked in one order cause no deadlocks."""
    lines = sorted((nurand(8191, C_ITEM, 1, ITEMS), warehouse(w, 1), random.randint(1, 10)) for _ in range(random.randint(5, 15)))
    if random.randint(1, 100) == 1:
        lines[-1] = (ITEMS + 1, *lines[-1][1:])
    return lines


def new_order(w: int, d: int, c: int, lines: list[tuple[int, int, int]], db: Terminal) -> int:
    db.one("SELECT w_tax, c_discount, c_last, c_credit FROM warehouse, customer WHERE w_id = $1 AND c_w_id = w_id AND c_d_id = $2 AND c_id = $3", w, d, c)
    o, _ = db.one(f"SELECT d_next_o_id, d_tax FROM district WHERE {OF_DISTRICT} FOR UPDATE", w, d)
    db.one(f"UPDATE district SET d_next_o_id = $3 WHERE {OF_DISTRICT}", w, d, o + 1)
    is_local = all(supplier == w for _, supplier, _ in lines)
    db.one("INSERT INTO orders VALUES ($1, $2, $3, $4, CURRENT_TIMESTAMP, NULL, $5, $6)", w, d, o, c, len(lines), int(is_local))
    db.one("INSERT INTO new_order VALUES ($1, $2, $3)", w, d, o)
    for number, (item, supplier, quantity) in enumerate(lines, 1):
        found = db.run("SELECT i_price, i_name, i_data FROM item WHERE i_id = $1", item)
        if item > ITEMS and not found:
            raise UnknownItemError
        stock, info, _ = db.one(f"SELECT s_quantity, s_dist_{d}, s_data FROM stock WHERE {OF_STOCK} FOR UPDATE", supplier, item)
        left = stock - quantity + 91 * (stock - quantity < 10)
        db.one(f"UPDATE stock SET s_quantity = $3, s_ytd = s_ytd + $4, s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + $5 WHERE {OF_STOCK}",
               supplier, item, left, quantity, int(supplier != w))
        db.one("INSERT INTO order_line VALUES ($1, $2, $3, $4, $5, $6, NULL, $7, $8, $9)", w, d, o, number, item, supplier, quantity, quantity * found[0][0], info)
    return 1


def payment(w: int, d: int, c_w: int, c_d: int, customer: int | str, amount: int, db: Terminal) -> int:
    db.one("UPDATE warehouse SET w_ytd = w_ytd + $2 WHERE w_id = $1", w, amount)
    w_name, *_ = db.one("SELECT w_name, w_street_1, w_street_2, w_city, w_state, w_zip FROM warehouse WHERE w_id = $1", w)
    db.one(f"UPDATE district SET d_ytd = d_ytd + $3 WHERE {OF_DISTRICT}", w, d, amount)
    d_name, *_ = db.one(f"SELECT d_name, d_street_1, d_street_2, d_city, d_state, d_zip FROM district WHERE {OF_DISTRICT}", w, d)
    c = customer_id(db, c_w, c_d, customer)
    credit, balance, *_ = db.one("SELECT c_credit, c_balance, c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip, c_phone, c_since, "
                                 f"c_credit_lim, c_discount FROM customer WHERE {OF_CUSTOMER} FOR UPDATE", c_w, c_d, c)
    pay = "UPDATE customer SET c_balance = $4, c_ytd_payment = c_ytd_payment + $5, c_payment_cnt = c_payment_cnt + 1"
    if credit == "BC":
        db.one(f"{pay}, c_data = substr($6 || c_data, 1, 500) WHERE {OF_CUSTOMER} RETURNING substr(c_data, 1, 200)",
               c_w, c_d, c, balance - amount, amount, f"{c} {c_d} {c_w} {d} {w} {amount} ")
    else:
        db.one(f"{pay} WHERE {OF_CUSTOMER}", c_w, c_d, c, balance - amount, amount)
    db.one("INSERT INTO history VALUES ($1, $2, $3, $4, $5, CURRENT_TIMESTAMP, $6, $7)", c_w, c_d, c, w, d, amount, f"{w_name}    {d_name}")
    return amount


def order_status(w: int, d: int, customer: int | str, db: Terminal) -> int:
    c = customer_id(db, w, d, customer)
    db.one(f"SELECT c_balance, c_first, c_middle, c_last FROM customer WHERE {OF_CUSTOMER}", w, d, c)
    o, count, *_ = db.one("SELECT o_id, o_ol_cnt, o_entry_d, o_carrier_id FROM orders WHERE o_w_id = $1 AND o_d_id = $2 AND o_c_id = $3 "
                          "ORDER BY o_id DESC LIMIT $4", w, d, c, 1)
    lines = db.run(f"SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line WHERE {OF_LINES}", w, d, o)
    assert len(lines) == count, f"order {o} lacks lines"
    return 0


def delivery(w: int, carrier: int, db: Terminal) -> int:
    for d in range(1, 11):
        for (o,) in db.run("SELECT no_o_id FROM new_order WHERE no_w_id = $1 AND no_d_id = $2 ORDER BY no_o_id LIMIT $3 FOR UPDATE", w, d, 1):
            db.one("DELETE FROM new_order WHERE no_w_id = $1 AND no_d_id = $2 AND no_o_id = $3", w, d, o)
            (c,) = db.one("UPDATE orders SET o_carrier_id = $4 WHERE o_w_id = $1 AND o_d_id = $2 AND o_id = $3 RETURNING o_c_id", w, d, o, carrier)
            lines = db.run(f"UPDATE order_line SET ol_delivery_d = CURRENT_TIMESTAMP WHERE {OF_LINES} RETURNING ol_amount", w, d, o)
            db.one(f"UPDATE customer SET c_balance = c_balance + $4, c_delivery_cnt = c_delivery_cnt + 1 WHERE {OF_CUSTOMER}",
                   w, d, c, sum(amount for (amount,) in lines))
    return 0


def stock_level(w: int, d: int, threshold: int, db: Terminal) -> int:
    (end,) = db.one(f"SELECT d_next_o_id FROM district WHERE {OF_DISTRICT}", w, d)
    db.one("SELECT count(DISTINCT s_i_id) FROM order_line, stock WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id >= $3 AND ol_o_id < $4 "
           "AND s_w_id = $1 AND s_i_id = ol_i_id AND s_quantity < $5", w, d, end - 20, end, threshold)
    return 0


def draw(terminal: int) -> Callable[[Terminal], int]:
    """The input is drawn once, so that a retry repeats it. A terminal keeps its warehouse, and for Stock-Level its district."""
    w, d, kind = terminal % WAREHOUSES + 1, random.randint(1, 10), random.randint(1, 100)
    if kind <= 45:
        return functools.partial(new_order, w, d, nurand(1023, C_CUSTOMER, 1, 3000), draw_lines(w))
    if kind <= 88:
        c_w = warehouse(w, 15)
        return functools.partial(payment, w, d, c_w, d if c_w == w else random.randint(1, 10), draw_customer(), random.randint(100, 500_000))
    if kind <= 92:
        return functools.partial(delivery, w, random.randint(1, 10))
    if kind <= 96:
        return functools.partial(order_status, w, d, draw_customer())
    return functools.partial(stock_level, w, terminal // WAREHOUSES % 10 + 1, random.randint(10, 20))


def client(is_postgres: bool, port: int, pause_s: float, number: int) -> Callable[[], tuple[int, int]]:
    terminal = Terminal(is_postgres, port, pause_s)
    return lambda: terminal.transact(draw(number))
