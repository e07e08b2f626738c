"""`python deposits.py MODULE ACCOUNT`: calls `deposit` of an example for each line of input, and prints "ok" or the error."""
import importlib
import sys

deposit = importlib.import_module(sys.argv[1].removesuffix(".py")).deposit
for _ in sys.stdin:
    try:
        deposit(int(sys.argv[2]), 1)
        print("ok", flush=True)
    except ValueError as error:
        print(repr(error), flush=True)
