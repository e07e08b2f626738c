"""Conflicts on demand, in the table `stock(count)`."""
import itertools

NAMES = (f"count_{number}" for number in itertools.count())


class Rival:
    def __init__(self, cluster):
        self.node = cluster.leader()

    def add(self, cursor, amount, *, conflicts):
        """Reads the count and writes it back. With `conflicts`, another client adds 100 in between, and must not be kept waiting."""
        # A statement that is new each time never becomes hot, and so takes no lock.
        name = next(NAMES)
        [(count,)] = cursor.execute(f"SELECT count AS {name} FROM stock").fetchall()
        if conflicts:
            self.node.execute(["UPDATE stock SET count = count + 100"])
        cursor.execute(f"UPDATE stock AS {name} SET count = {count + amount}")

    def count(self):
        return self.node.query("SELECT count FROM stock", level="linearizable")[0][0]
