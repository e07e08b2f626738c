"""Repeats a transaction of libSQL's Python drivers after a conflict or a failover."""
import itertools
import random
import re
import threading
import time

NOT_DONE = re.compile("SQLITE_BUSY|UNAVAILABLE|STREAM_EXPIRED|TRANSACTION_(TIMEOUT|BUSY)|status=503|tcp connect error")
UNKNOWN = re.compile("OUTCOME_UNKNOWN|status=50[24]|http error(?!.*tcp connect error)")
# The drivers hold the GIL while they wait, so a thread that queues for a write would freeze the thread before it.
ONE_WRITER = threading.Lock()

def retry(transaction, is_repeatable=False):
    for attempt in itertools.count(1):
        try:
            with ONE_WRITER:
                return transaction()
        except ValueError as error:  # libSQL's drivers raise it for every error
            text = f"{error}\n{error.__context__}"  # a failed rollback may hide the first error
            may_retry = is_repeatable if UNKNOWN.search(text) else NOT_DONE.search(text)
            if attempt == 40 or not may_retry:
                raise
            time.sleep(random.random() * 0.05 * attempt)
