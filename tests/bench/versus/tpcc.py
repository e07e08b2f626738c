"""The tables of TPC-C 5.11 (clause 1.3), their first rows (4.3) and the consistency conditions (3.3.2). load/tpcc.rs has the transactions.

Money is in cents, and rates are in hundredths of a percent.
"""
from .data import Data, fill, number, text

WAREHOUSES = 4
DISTRICTS, CUSTOMERS, ITEMS = 10 * WAREHOUSES, 30_000 * WAREHOUSES, 100_000
SYLLABLES = "".join(each.ljust(5) for each in ("BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"))
# The warehouse, the district and the number of customer or order `i`.
W, D, N = "(i - 1) / 30000 + 1", "(i - 1) / 3000 % 10 + 1", "((i - 1) % 3000 + 1)"
NOW = "CURRENT_TIMESTAMP"
ADDRESS = f"{text(11, 10, 20)}, {text(12, 10, 20)}, {text(13, 10, 20)}, {text(14, 2)}, {number(15, 1000, 9999)} || '11111'"
BRAND = f"CASE WHEN {number(16, 1, 10)} = 1 THEN {text(17, 9, 21)} || 'ORIGINAL' || {text(18, 9, 21)} ELSE {text(17, 26, 50)} END"
NAME = f"(CASE WHEN {N} <= 1000 THEN {N} - 1 ELSE (({number(19, 0, 255)} | {number(20, 0, 999)}) + 157) % 1000 END)"
LAST_NAME = " || ".join(f"rtrim(substr('{SYLLABLES}', CAST({NAME} / {unit} % 10 * 5 + 1 AS INTEGER), 5))" for unit in (100, 10, 1))
LINES, LINE = number(21, 5, 15), "i * 15 + line"


def table(name: str, prefix: str, key: str, columns: str) -> str:
    """A column is an integer unless its type follows a colon."""
    def column(each: str) -> str:
        return prefix + (each.replace(":", " ") if ":" in each else f"{each} INTEGER")

    primary = [f"PRIMARY KEY ({', '.join(prefix + each for each in key.split())})"] if key else []
    return f"CREATE TABLE {name} ({', '.join([*map(column, f'{key} {columns}'.split()), *primary])})"


def delivered(then: str, otherwise: str = "NULL") -> str:
    return f"CASE WHEN {N} <= 2100 THEN {then} ELSE {otherwise} END"


PLACE = "street_1:TEXT street_2:TEXT city:TEXT state:TEXT zip:TEXT"
STATEMENTS = [
    table("warehouse", "w_", "id", f"name:TEXT {PLACE} tax ytd:BIGINT"),
    table("district", "d_", "w_id id", f"name:TEXT {PLACE} tax ytd:BIGINT next_o_id"),
    table("customer", "c_", "w_id d_id id", f"first:TEXT middle:TEXT last:TEXT {PLACE} phone:TEXT since:TIMESTAMP credit:TEXT credit_lim:BIGINT "
          "discount balance:BIGINT ytd_payment:BIGINT payment_cnt delivery_cnt data:TEXT"),
    table("history", "h_", "", "c_w_id c_d_id c_id w_id d_id date:TIMESTAMP amount data:TEXT"),
    table("orders", "o_", "w_id d_id id", "c_id entry_d:TIMESTAMP carrier_id ol_cnt all_local"),
    table("new_order", "no_", "w_id d_id o_id", ""),
    table("order_line", "ol_", "w_id d_id o_id number", "i_id supply_w_id delivery_d:TIMESTAMP quantity amount dist_info:TEXT"),
    table("item", "i_", "id", "im_id name:TEXT price data:TEXT"),
    table("stock", "s_", "w_id i_id", f"quantity {' '.join(f'dist_{d}:TEXT' for d in range(1, 11))} ytd order_cnt remote_cnt data:TEXT"),
    *fill("warehouse", WAREHOUSES, f"i, {text(1, 6, 10)}, {ADDRESS}, {number(2, 0, 2000)}, 30000000"),
    *fill("district", DISTRICTS, f"(i - 1) / 10 + 1, (i - 1) % 10 + 1, {text(1, 6, 10)}, {ADDRESS}, {number(2, 0, 2000)}, 3000000, 3001"),
    *fill("customer", CUSTOMERS, f"{W}, {D}, {N}, {text(1, 8, 16)}, 'OE', {LAST_NAME}, {ADDRESS}, {number(2, 10**7, 10**8 - 1)} || '00000000', {NOW}, "
          f"CASE WHEN {number(3, 1, 10)} = 1 THEN 'BC' ELSE 'GC' END, 5000000, {number(4, 0, 5000)}, -1000, 1000, 1, 0, {text(5, 300, 500)}"),
    *fill("history", CUSTOMERS, f"{W}, {D}, {N}, {W}, {D}, {NOW}, 1000, {text(1, 12, 24)}"),
    # 1237 and 3000 have no common factor, so each customer has one order.
    *fill("orders", CUSTOMERS, f"{W}, {D}, {N}, ({N} * 1237 + (i - 1) / 3000 * 71) % 3000 + 1, {NOW}, {delivered(number(1, 1, 10))}, {LINES}, 1"),
    *fill("new_order", CUSTOMERS, f"{W}, {D}, {N}", f"WHERE {N} > 2100"),
    *fill("order_line", CUSTOMERS, f"{W}, {D}, {N}, line, {number(1, 1, ITEMS, LINE)}, {W}, {delivered(NOW)}, 5, "
          f"{delivered('0', number(2, 1, 999_999, LINE))}, {text(3, 24)}",
          f"CROSS JOIN ({' UNION ALL '.join(f'SELECT {line} AS line' for line in range(1, 16))}) lines WHERE line <= {LINES} ORDER BY i, line", 10_000),
    *fill("item", ITEMS, f"i, {number(1, 1, 10_000)}, {text(2, 14, 24)}, {number(3, 100, 10_000)}, {BRAND}"),
    *fill("stock", ITEMS * WAREHOUSES, f"(i - 1) / {ITEMS} + 1, (i - 1) % {ITEMS} + 1, {number(11, 10, 100)}, "
          f"{', '.join(text(d, 24) for d in range(1, 11))}, 0, 0, 0, {BRAND}"),
    "CREATE INDEX customer_by_name ON customer (c_w_id, c_d_id, c_last, c_first)",
    "CREATE INDEX orders_by_customer ON orders (o_w_id, o_d_id, o_c_id, o_id)",
]

NEW = "FROM new_order WHERE no_w_id = d_w_id AND no_d_id = d_id"
ORDERS = "FROM orders WHERE o_w_id = d_w_id AND o_d_id = d_id"
OF_ORDER = "FROM order_line WHERE ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id"
# Each customer's rows of these three kinds must cancel out.
ACCOUNTS = ("(SELECT 1 FROM (SELECT c_w_id AS w, c_d_id AS d, c_id AS c, c_balance AS balance, c_ytd_payment AS ytd, 0 AS paid, 0 AS due FROM customer "
            "UNION ALL SELECT h_c_w_id, h_c_d_id, h_c_id, 0, 0, h_amount, 0 FROM history "
            f"UNION ALL SELECT o_w_id, o_d_id, o_c_id, 0, 0, 0, (SELECT sum(ol_amount) {OF_ORDER}) FROM orders WHERE o_carrier_id IS NOT NULL) parts "
            "GROUP BY w, d, c HAVING sum(balance + paid - due) <> 0 OR sum(balance + ytd - due) <> 0) wrong")
# Condition 11 holds only until the first delivery.
VIOLATIONS = {
    "1": "warehouse WHERE w_ytd <> (SELECT sum(d_ytd) FROM district WHERE d_w_id = w_id)",
    "2": f"district WHERE d_next_o_id - 1 <> (SELECT max(o_id) {ORDERS}) OR d_next_o_id - 1 <> (SELECT max(no_o_id) {NEW})",
    "3": f"district WHERE (SELECT max(no_o_id) - min(no_o_id) + 1 - count(*) {NEW}) <> 0",
    "4": f"district WHERE (SELECT sum(o_ol_cnt) {ORDERS}) <> (SELECT count(*) FROM order_line WHERE ol_w_id = d_w_id AND ol_d_id = d_id)",
    "5": "orders WHERE (o_carrier_id IS NULL) <> EXISTS (SELECT 1 FROM new_order WHERE no_w_id = o_w_id AND no_d_id = o_d_id AND no_o_id = o_id)",
    "6 or 7": f"orders WHERE (SELECT count(*) <> o_ol_cnt OR count(ol_delivery_d) <> CASE WHEN o_carrier_id IS NULL THEN 0 ELSE o_ol_cnt END {OF_ORDER})",
    "8": "warehouse WHERE w_ytd <> (SELECT sum(h_amount) FROM history WHERE h_w_id = w_id)",
    "9": "district LEFT JOIN (SELECT h_w_id, h_d_id, sum(h_amount) AS paid FROM history GROUP BY h_w_id, h_d_id) sums "
         "ON h_w_id = d_w_id AND h_d_id = d_id WHERE d_ytd <> coalesce(paid, 0)",
    "10 or 12": ACCOUNTS,
}
DATA = Data("tpcc", STATEMENTS, {f"TPC-C's consistency condition {name}": f"SELECT count(*) FROM {rows}" for name, rows in VIOLATIONS.items()},
            tuple(f"SELECT count({column}) FROM {name}" for name, column in {"stock": "s_ytd", "customer": "c_balance", "item": "i_price"}.items()))
