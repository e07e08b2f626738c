"""Python runs this at its start, because PYTHONPATH has this directory. Any version of Python must be able to parse it."""
import os
import sys

here = os.path.dirname(os.path.abspath(__file__))
sys.path[:] = [entry for entry in sys.path if os.path.abspath(entry) != here]
is_supported = sys.version_info >= (3, 11)
try:
    if is_supported:
        # This Python may not have the package, and must get no other from the same directory.
        sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.dirname(here))))
        try:
            __import__("ferrolite")
        finally:
            del sys.path[0]
        __import__("ferrolite._redirect", fromlist=["inherit"]).inherit()
    else:
        sys.stderr.write("ferrolite: " + sys.executable + " is older than Python 3.11, so it cannot open " + os.environ.get("FERROLITE_REDIRECT", "the file") + "\n")
finally:
    # The module that this one hides.
    own = sys.modules.pop("sitecustomize")
    try:
        __import__("sitecustomize")
    except ImportError as error:
        if getattr(error, "name", "sitecustomize") != "sitecustomize":
            raise
    finally:
        sys.modules.setdefault("sitecustomize", own)
