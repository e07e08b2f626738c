#!/usr/bin/env python3
"""Compares the answers of a server with those that were recorded from rqlite v10.2.7.

    conformance.py [--server PATH] [--serve-args "..."] [--cases DIR] [--only REGEX] [--mode MODE] [--record] [-v]

Every group of a case file is an ordered list of steps against one database in a new directory.
The runner starts the server itself, on free loopback ports, and stops it again.
It uses only the standard library of Python. README.md describes the format of the cases.

Exit status: 0 all steps passed, 1 at least one failed, 2 the server could not be started
or the runner was called wrongly.
"""
import argparse, base64, concurrent.futures, contextlib, gzip, http.client, json, os, random, re, shlex
import shutil, signal, sqlite3, subprocess, sys, tempfile, threading, time, urllib.parse

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(os.path.dirname(HERE), "support"))
from pycluster import STEADY, joining  # noqa: E402
from pynode import ERRORS, Node  # noqa: E402
from pyscript import Failed, wait  # noqa: E402
BINARY = os.path.join(os.path.dirname(os.path.dirname(HERE)), "target", "release", "ferrolite")
# Short election timeouts make a start take ~0.2 s instead of ~2 s; nothing else depends on them.
FAST_SINGLE = "-raft-heartbeat-timeout=150ms -raft-election-timeout=150ms -raft-leader-lease-timeout=150ms"
MODES = {"default": [], "lenient": ["-strict-requests=false"]}
DEVIATIONS = os.path.join(HERE, "deviations.json")
GIVE_UP = 3     # requests of one group that may run into their timeout before the rest of it is skipped


class CaseError(Exception):
    """The case file itself (or an earlier step it depends on) is at fault."""


StartError = Failed     # the server under test did not become ready


# ---------------------------------------------------------------------------------------------
# JSON that keeps the spelling of numbers: 1, 1.0 and 1e0 are three different answers here.

class Num:
    __slots__ = ("text",)

    def __init__(self, text):
        self.text = text

    def __eq__(self, other):
        return isinstance(other, Num) and other.text == self.text

    def __hash__(self):
        return hash(self.text)

    def __repr__(self):
        return self.text

    @property
    def integral(self):
        return re.fullmatch(r"-?\d+", self.text) is not None

    def value(self):
        return int(self.text) if self.integral else float(self.text)


def _object(pairs):
    obj = {}
    for key, value in pairs:
        if key in obj:
            raise ValueError("duplicate key %r in object" % key)
        obj[key] = value
    return obj


def _no_constant(text):
    raise ValueError("%s is not JSON" % text)


def parse_json(text):
    return json.loads(text, parse_int=Num, parse_float=Num, parse_constant=_no_constant, object_pairs_hook=_object)


def to_json(value, compact=False):
    """One line, numbers as they were spelled."""
    comma, colon = (",", ":") if compact else (", ", ": ")
    if isinstance(value, Num):
        return value.text
    if isinstance(value, dict):
        return "{" + comma.join(json.dumps(k, ensure_ascii=False) + colon + to_json(v, compact) for k, v in value.items()) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + comma.join(to_json(v, compact) for v in value) + "]"
    return json.dumps(value, ensure_ascii=False)


def pretty(value, indent=0, width=150, used=0):
    """JSON for people: whatever fits on a line stays on a line."""
    line = to_json(value)
    if indent + used + len(line) <= width or not isinstance(value, (dict, list)) or not value:
        return line
    pad, inner = " " * indent, " " * (indent + 1)
    if isinstance(value, dict):
        items = []
        for key, val in value.items():
            head = json.dumps(key, ensure_ascii=False) + ": "
            items.append(inner + head + pretty(val, indent + 1, width, len(head)))
        return "{\n" + ",\n".join(items) + "\n" + pad + "}"
    return "[\n" + ",\n".join(inner + pretty(v, indent + 1, width) for v in value) + "\n" + pad + "]"


def plain(value):
    """Num -> int/float, for the runner's own fields."""
    if isinstance(value, Num):
        return value.value()
    if isinstance(value, dict):
        return {k: plain(v) for k, v in value.items()}
    if isinstance(value, list):
        return [plain(v) for v in value]
    return value


def type_name(value):
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "boolean"
    if isinstance(value, Num):
        return "integer" if value.integral else "number"
    return {str: "string", dict: "object", list: "array"}[type(value)]


def of_type(value, wanted):
    name = type_name(value)
    return any(name == w or (w == "number" and name == "integer") for w in wanted.split("|"))


# ---------------------------------------------------------------------------------------------
# Matching

VAR = re.compile(r"\$\{([A-Za-z0-9_.]+)\}")


def expand(text, names, escape=lambda s: s):
    def sub(m):
        if m.group(1) not in names:
            raise CaseError("variable ${%s} has no value (did an earlier step fail?)" % m.group(1))
        return escape(str(names[m.group(1)]))
    return VAR.sub(sub, text)


def expand_tree(value, names):
    if isinstance(value, str):
        return expand(value, names)
    if isinstance(value, dict):
        return {expand(k, names): expand_tree(v, names) for k, v in value.items()}
    if isinstance(value, list):
        return [expand_tree(v, names) for v in value]
    return value


def is_matcher(value):
    return isinstance(value, dict) and len(value) == 1 and next(iter(value)).startswith("$")


class Absent:
    def __repr__(self):
        return "nothing"


ABSENT = Absent()


def show(value, limit=110):
    text = repr(value) if isinstance(value, Absent) else to_json(value)
    return text if len(text) <= limit else text[:limit] + "…"


def number_of(spec, names):
    """A bound: a number, or a string such as "${seq}" or "${seq}+1"."""
    if isinstance(spec, Num):
        return spec.value()
    text = expand(spec, names)
    m = re.fullmatch(r"(-?\d+)(?:\+(\d+))?", text)
    if not m:
        raise CaseError("not a number: %r" % text)
    return int(m.group(1)) + int(m.group(2) or 0)


def match(exp, act, path, names):
    """Differences between the expected tree and the actual one, as short texts."""
    if is_matcher(exp):
        return match_special(next(iter(exp)), next(iter(exp.values())), act, path, names)
    if act is ABSENT:
        return ["%s: missing, want %s" % (path, show(expand_tree(exp, names)))]
    if isinstance(exp, dict):
        if not isinstance(act, dict):
            return ["%s: want object, got %s" % (path, show(act))]
        return match_object(exp, act, path, names, ordered=True, closed=True)
    if isinstance(exp, list):
        if not isinstance(act, list):
            return ["%s: want array, got %s" % (path, show(act))]
        out = []
        for i, (e, a) in enumerate(zip(exp, act)):
            out += match(e, a, "%s[%d]" % (path, i), names)
        if len(exp) != len(act):
            extra = act[len(exp):] or exp[len(act):]
            out.append("%s: want %d items, got %d (%s %s)" % (path, len(exp), len(act), "extra" if len(act) > len(exp) else "missing", show(extra)))
        return out
    want = expand(exp, names) if isinstance(exp, str) else exp
    if type(want) is type(act) and want == act:
        return []
    return ["%s: want %s, got %s" % (path, show(want), show(act))]


def match_object(exp, act, path, names, ordered, closed):
    out = []
    want = {expand(k, names): v for k, v in exp.items()}
    for key, val in want.items():
        out += match(val, act.get(key, ABSENT), "%s.%s" % (path, key), names)
    if closed:
        for key in act:
            if key not in want:
                out.append("%s.%s: unexpected, got %s" % (path, key, show(act[key])))
    if ordered and not out:
        we = [k for k in want if k in act]
        wa = [k for k in act if k in want]
        if we != wa:
            out.append("%s: key order %s, want %s" % (path, ",".join(wa), ",".join(we)))
    return out


def match_special(op, arg, act, path, names):
    if op == "$absent":
        return [] if act is ABSENT else ["%s: must be absent, got %s" % (path, show(act))]
    if op == "$oneof":
        if any(not match(e, act, path, names) for e in arg):
            return []
        return ["%s: want one of %s, got %s" % (path, show(arg), show(act))]
    if act is ABSENT:
        return ["%s: missing" % path]
    if op == "$any":
        return []
    if op == "$type":
        return [] if of_type(act, arg) else ["%s: want %s, got %s" % (path, arg, show(act))]
    if op == "$regex":
        pattern = expand(arg, names, re.escape)
        if isinstance(act, str) and re.fullmatch(pattern, act, re.S):
            return []
        return ["%s: want text matching %s, got %s" % (path, pattern, show(act))]
    if op in ("$int", "$float"):
        if not of_type(act, "integer" if op == "$int" else "number"):
            return ["%s: want %s, got %s" % (path, "an integer" if op == "$int" else "a number", show(act))]
        val = act.value()
        for rule, bound in (arg.items() if isinstance(arg, dict) else ()):
            b = number_of(bound, names)
            if not {"min": val >= b, "max": val <= b, "gt": val > b, "lt": val < b, "eq": val == b}[rule]:
                return ["%s: want %s %s, got %s" % (path, rule, b, show(act))]
        return []
    if op == "$open":
        if not isinstance(act, dict):
            return ["%s: want object, got %s" % (path, show(act))]
        return match_object(arg, act, path, names, ordered=False, closed=False)
    if op == "$anyorder":
        if not isinstance(act, dict):
            return ["%s: want object, got %s" % (path, show(act))]
        return match_object(arg, act, path, names, ordered=False, closed=True)
    if op == "$set":
        if not isinstance(act, list):
            return ["%s: want array, got %s" % (path, show(act))]
        rest, missing = list(act), []
        for e in arg:
            hit = next((i for i, a in enumerate(rest) if not match(e, a, path, names)), None)
            if hit is None:
                missing.append(e)
            else:
                rest.pop(hit)
        if missing or rest:
            return ["%s: missing %s, unexpected %s" % (path, show(missing), show(rest))]
        return []
    if op == "$each":
        if not isinstance(act, list):
            return ["%s: want array, got %s" % (path, show(act))]
        return [d for i, a in enumerate(act) for d in match(arg, a, "%s[%d]" % (path, i), names)]
    if op == "$len":
        if not isinstance(act, (list, str, dict)):
            return ["%s: want array, object or string, got %s" % (path, show(act))]
        return match_special("$int", arg, Num(str(len(act))), path + ".length", names)
    raise CaseError("unknown matcher %s" % op)


def lookup(tree, path):
    """store.raft.state, or /a.b/c where a key contains a dot; a number indexes an array."""
    parts = path[1:].split("/") if path.startswith("/") else path.split(".")
    for part in parts:
        if isinstance(tree, dict) and part in tree:
            tree = tree[part]
        elif isinstance(tree, list) and part.isdigit() and int(part) < len(tree):
            tree = tree[int(part)]
        else:
            return ABSENT
    return tree


def put(tree, path, value):
    parts = path[1:].split("/") if path.startswith("/") else path.split(".")
    for part in parts[:-1]:
        tree = tree[int(part)] if isinstance(tree, list) else tree[part]
    last = parts[-1]
    if last == "*":
        for i in range(len(tree)):
            tree[i] = value
    elif isinstance(tree, list):
        tree[int(last)] = value
    elif last in tree:
        tree[last] = value
    else:
        raise CaseError("mask %s: no such member" % path)


def text_diff(want, got):
    if want == got:
        return []
    i = next((k for k, (a, b) in enumerate(zip(want, got)) if a != b), min(len(want), len(got)))
    lo = max(0, i - 15)
    return ["body differs at %d: want %r, got %r" % (i, want[lo:i + 60], got[lo:i + 60])]


STRING = re.compile(rb'"(?:[^"\\]|\\.)*"')


# ---------------------------------------------------------------------------------------------
# Server processes

class Response:
    def __init__(self, status, headers, body):
        self.status, self.headers, self.body = status, headers, body

    def header(self, name):
        vals = [v for k, v in self.headers if k.lower() == name.lower()]
        return ", ".join(vals) if vals else None


def http_request(port, method, path, headers=(), body=None, timeout=10.0, chunked=False):
    conn = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    try:
        conn.putrequest(method, path, skip_accept_encoding=True)
        for name, value in headers:
            conn.putheader(name, value.encode("utf-8"))
        if chunked:
            conn.putheader("Transfer-Encoding", "chunked")
        elif body is not None or method in ("POST", "PUT", "PATCH", "DELETE"):
            conn.putheader("Content-Length", str(len(body or b"")))
        if chunked:
            conn.endheaders([body[i:i + 1000] for i in range(0, len(body), 1000)], encode_chunked=True)
        else:
            conn.endheaders(body or None)
        r = conn.getresponse()
        return Response(r.status, r.getheaders(), r.read())
    finally:
        conn.close()


class Server(Node):
    """It has its own process group, so that a wrapper script does not leave children behind."""
    group = None

    def launch(self):
        try:
            super().launch(start_new_session=True)
        except OSError as e:
            raise StartError("cannot run %s: %s" % (self.server, e.strerror))
        self.group = self.proc.pid

    def kill(self):
        if self.group:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.group, signal.SIGKILL)
        self.group = None
        super().kill()


def basic(userpass):
    return "Basic " + base64.b64encode(userpass.encode("utf-8")).decode("ascii")


class World:
    """One started server (or cluster) with its directory and the variables of its groups."""

    def __init__(self, opts, group):
        self.opts = opts
        self.dir = tempfile.mkdtemp(prefix="conformance-")
        self.vars = {"dir": self.dir}
        self.blobs = {}
        self.timeouts = 0
        count = plain(group.get("nodes", 1))
        fast = opts.base_flags if opts.base_flags is not None else (FAST_SINGLE if count == 1 else " ".join(STEADY))
        for name, content in group.get("files", {}).items():
            with open(os.path.join(self.dir, name), "w", encoding="utf-8") as f:
                f.write(content if isinstance(content, str) else to_json(content))
        self.nodes = []
        try:
            for i in range(1, count + 1):
                flags = MODES[opts.mode] + list(group.get("flags", [])) + list(group.get("node_flags", {}).get(str(i), []))
                flags = [expand(f, self.vars) for f in flags]
                node = Server(opts.server, opts.serve_args, os.path.join(self.dir, "data%d" % i), shlex.split(fast) + flags, name="n%d" % i)
                if group.get("harness_auth"):
                    node.headers = {"Authorization": basic(group["harness_auth"])}
                self.nodes.append(node)
                self.vars["node%d.http" % i] = "127.0.0.1:%d" % node.port
                self.vars["node%d.raft" % i] = node.raft
                self.vars["node%d.id" % i] = node.name
            plain_flags = [list(node.flags) for node in self.nodes]
            for node, flags in zip(joining(self.nodes), plain_flags):
                node.start(opts.start_timeout)
                node.flags = flags      # a restart needs no -join
            if count > 1:
                self.wait_members(count)
        except BaseException:
            self.close()
            raise

    def wait_members(self, count):
        def sees_all(node):
            members = node.ask("/nodes?nonvoters&ver=2")["nodes"]
            if sum(1 for n in members if n.get("reachable") and n.get("voter")) != count:
                raise StartError("%s lists %.300r" % (node.name, members))
            return True

        wait("the %d nodes all see each other" % count, lambda: all(map(sees_all, self.nodes)), self.opts.start_timeout,
             despite=(*ERRORS, ValueError, KeyError, TypeError))

    def addresses(self):
        return [(self.vars[k], "${%s}" % k) for n in range(1, len(self.nodes) + 1) for k in ("node%d.http" % n, "node%d.raft" % n)]

    def hide(self, text):
        """Record pass: an address becomes the variable that names it."""
        for value, name in self.addresses():
            text = text.replace(value, name)
        return text

    def hide_tree(self, value):
        if isinstance(value, str):
            return self.hide(value)
        if isinstance(value, dict):
            return {k: self.hide_tree(v) for k, v in value.items()}
        if isinstance(value, list):
            return [self.hide_tree(v) for v in value]
        return value

    def close(self):
        for node in self.nodes:
            node.kill()
        if not self.opts.keep:
            shutil.rmtree(self.dir, ignore_errors=True)


# ---------------------------------------------------------------------------------------------
# Steps

def build_sqlite(world, spec):
    """A database file made on the spot: {"journal": "wal"|"delete", "sql": [...]}."""
    path = os.path.join(world.dir, "build-%d.db" % random.randrange(1 << 40))
    try:
        db = sqlite3.connect(path, isolation_level=None)
        db.execute("PRAGMA page_size=%d" % plain(spec.get("page_size", Num("4096"))))
        db.execute("PRAGMA journal_mode=" + spec["journal"])
        for stmt in spec["sql"]:
            db.execute(stmt)
        db.close()
        with open(path, "rb") as f:
            return f.read()
    finally:
        for suffix in ("", "-wal", "-shm", "-journal"):
            if os.path.exists(path + suffix):
                os.unlink(path + suffix)


def body_bytes(world, cases, spec):
    if spec is None:
        return None
    if isinstance(spec, str):
        return expand(spec, world.vars).encode("utf-8")
    if "json" in spec:
        return to_json(expand_tree(spec["json"], world.vars)).encode("utf-8")
    if "hex" in spec:
        return bytes.fromhex(spec["hex"])
    if "file" in spec:
        with open(os.path.join(cases, spec["file"]), "rb") as f:
            return f.read()
    if "saved" in spec:
        if spec["saved"] not in world.blobs:
            raise CaseError("no saved body %r" % spec["saved"])
        return world.blobs[spec["saved"]]
    if "sqlite" in spec:
        return build_sqlite(world, spec["sqlite"])
    if "repeat" in spec:
        return spec["repeat"].encode("utf-8") * plain(spec["count"])
    raise CaseError("unknown body form %s" % show(spec))


def open_sqlite(world, data, spec):
    if not data.startswith(b"SQLite format 3\0"):
        raise ValueError("not an SQLite file: %r" % data[:24])
    path = os.path.join(world.dir, "check-%d.db" % random.randrange(1 << 40))
    with open(path, "wb") as f:
        f.write(data)
    try:
        db = sqlite3.connect(path)
        db.text_factory = lambda b: b.decode("utf-8", "replace")
        out = []
        for query in spec["queries"]:
            rows = [[sql_value(v) for v in row] for row in db.execute(query["sql"])]
            out.append(rows)
        db.close()
        return out
    finally:
        for suffix in ("", "-wal", "-shm", "-journal"):
            if os.path.exists(path + suffix):
                os.unlink(path + suffix)


def sql_value(v):
    if isinstance(v, bytes):
        return "x'%s'" % v.hex()
    if isinstance(v, (int, float)):
        return Num(repr(v))
    return v


def content(resp, exp):
    return gzip.decompress(resp.body) if exp.get("gunzip") else resp.body


BODY_KEYS = ("body", "json", "regex", "sqlite", "keys", "values")


def without_reason(resp, exp):
    """Ferrolite adds a line of text to the body of a refusal. What stands before it is compared."""
    line = (resp.header("X-Ferrolite-Reason") or "").encode() + b"\n"
    if resp.status not in (400, 401, 404, 405) or line == b"\n" or resp.body and not resp.body.endswith(line) or resp.body and exp.get("body") == resp.body.decode():
        return resp, exp
    headers = {name: want for name, want in exp.get("headers", {}).items() if name.lower() not in ("content-type", "content-length")}
    return Response(resp.status, resp.headers, resp.body[:-len(line)]), {**exp, "headers": headers}


def check(world, resp, exp, seconds):
    """Differences between a response and what a step expects."""
    names, out = world.vars, []
    resp, exp = without_reason(resp, exp)
    if "status" in exp:
        out += match(exp["status"], Num(str(resp.status)), "status", names)
    for name, want in exp.get("headers", {}).items():
        got = resp.header(name)
        if want is None:
            if got is not None:
                out.append("header %s: must be absent, got %r" % (name, got))
        else:
            out += match(want, ABSENT if got is None else got, "header " + name, names)
    if "within" in exp and seconds > plain(exp["within"]):
        out.append("took %.2fs, allowed %ss" % (seconds, exp["within"]))
    try:
        data = content(resp, exp)
    except (OSError, EOFError) as e:
        return out + ["body is not gzip: %s" % e]
    if "body" in exp:
        out += text_diff(expand(exp["body"], names).encode("utf-8"), data)
    if "regex" in exp:
        pattern = expand(exp["regex"], names, re.escape)
        if not re.fullmatch(pattern, data.decode("utf-8", "replace"), re.S):
            out.append("body: want text matching %s, got %r" % (pattern, data[:160]))
    if "json" in exp or "keys" in exp or "values" in exp:
        try:
            tree = parse_json(data.decode("utf-8"))
        except ValueError as e:
            return out + ["body is not JSON (%s): %r" % (e, data[:160])]
        if "json" in exp:
            out += match(exp["json"], tree, "$", names)
            if exp.get("spacing", "compact") == "compact" and re.search(rb"\s", STRING.sub(b"", data)):
                out.append("body: white space between JSON tokens")
        for path, wanted in exp.get("keys", {}).items():
            val = lookup(tree, path)
            if val is ABSENT:
                out.append("%s: missing, want %s" % (path, wanted))
            elif not of_type(val, wanted):
                out.append("%s: want %s, got %s" % (path, wanted, show(val)))
        for path, wanted in exp.get("values", {}).items():
            out += match(wanted, lookup(tree, path), path, names)
    if "sqlite" in exp:
        spec = exp["sqlite"]
        try:
            results = open_sqlite(world, data, spec)
        except (ValueError, sqlite3.Error) as e:
            return out + ["body as database: %s" % e]
        if "header" in spec:
            if data[18:20].hex() != spec["header"]:
                out.append("file format bytes 18-19: want %s, got %s" % (spec["header"], data[18:20].hex()))
        for query, rows in zip(spec["queries"], results):
            out += match(query.get("rows"), rows, "[%s]" % query["sql"], names)
    return out


def keep_matchers(old, new, path, names, notes):
    """Record pass: take the new value, but leave every matcher of the old tree in place."""
    if is_matcher(old):
        notes += match(old, new, path, names)
        return old
    if isinstance(old, dict) and isinstance(new, dict):
        return {k: keep_matchers(old[k], v, "%s.%s" % (path, k), names, notes) if k in old else v for k, v in new.items()}
    if isinstance(old, list) and isinstance(new, list):
        return [keep_matchers(old[i], v, "%s[%d]" % (path, i), names, notes) if i < len(old) else v for i, v in enumerate(new)]
    if isinstance(old, str) and isinstance(new, str) and "${" in old and expand(old, names) == expand(new, names):
        return old
    return new


def record(world, resp, exp, notes):
    """The expectation of this step as the reference answered it."""
    names = world.vars
    new = {}
    status = Num(str(resp.status))
    new["status"] = keep_matchers(exp.get("status"), status, "status", names, notes) if "status" in exp else status
    headers = dict(exp.get("headers", {}))
    headers.setdefault("Content-Type", None)
    for name, old in headers.items():
        got = resp.header(name)
        if is_matcher(old):
            notes += match(old, ABSENT if got is None else got, "header " + name, names)
        else:
            headers[name] = None if got is None else world.hide(got)
    new["headers"] = headers
    for key in ("within", "gunzip", "spacing"):
        if key in exp:
            new[key] = exp[key]
    data = content(resp, exp)
    kinds = [k for k in BODY_KEYS if k in exp]
    mask = exp.get("mask", {})
    if not kinds:
        text = data.decode("utf-8", "replace")
        is_json = text[:1] in "{[" and text and "\n" not in text
        if is_json:
            try:
                parse_json(text)
            except ValueError:
                is_json = False
        kinds = ["json" if is_json else "body"]
    for kind in kinds:
        if kind == "body":
            new["body"] = world.hide(data.decode("utf-8"))
        elif kind == "regex":
            new["regex"] = exp["regex"]
            notes += check(world, resp, {"regex": exp["regex"], **({"gunzip": True} if exp.get("gunzip") else {})}, 0)
        elif kind == "json":
            tree = parse_json(data.decode("utf-8"))
            for path, m in mask.items():
                put(tree, path, m)
            new["json"] = world.hide_tree(keep_matchers(exp["json"], tree, "$", names, notes) if "json" in exp else tree)
            notes += [d for d in check(world, resp, {k: v for k, v in new.items() if k in ("json", "spacing")}, 0)]
        elif kind == "keys":
            new["keys"] = exp["keys"]
            notes += check(world, resp, {"keys": exp["keys"]}, 0)
        elif kind == "values":
            tree = parse_json(data.decode("utf-8"))
            new["values"] = {}
            for path, old in exp["values"].items():
                val = lookup(tree, path)
                if val is ABSENT and not is_matcher(old):
                    notes.append("%s: missing" % path)
                    continue
                new["values"][path] = world.hide_tree(keep_matchers(old, val, path, names, notes))
        elif kind == "sqlite":
            results = open_sqlite(world, data, exp["sqlite"])
            new["sqlite"] = {"header": data[18:20].hex(), "queries": [
                {"sql": q["sql"], "rows": keep_matchers(q["rows"], r, "rows", names, notes) if "rows" in q else r}
                for q, r in zip(exp["sqlite"]["queries"], results)]}
    return new


class Runner:
    def __init__(self, opts):
        self.opts = opts
        self.lock = threading.Lock()
        self.passed = self.failed = 0
        self.notes = 0
        with open(DEVIATIONS, encoding="utf-8") as f:
            self.deviations = parse_json(f.read())
        self.answers = {}       # of --record-deviations: step -> mode -> expectation

    def say(self, line):
        with self.lock:
            print(line, flush=True)

    def count(self, where, problems, seconds, resp=None):
        with self.lock:
            if problems:
                self.failed += 1
                print("FAIL %s (%s): %s%s" % (where, self.opts.mode, "; ".join(problems[:3]), " (+%d more)" % (len(problems) - 3) if len(problems) > 3 else ""), flush=True)
                if self.opts.verbose and resp is not None:
                    print("     answer: %d %r" % (resp.status, resp.body[:600]), flush=True)
            else:
                self.passed += 1
                if self.opts.verbose:
                    print("ok   %s (%.0f ms)" % (where, seconds * 1000), flush=True)

    # -- one step ---------------------------------------------------------------------------

    def act(self, world, step):
        """Steps that do something to a server process instead of sending a request."""
        kind = step["action"]
        node = world.nodes[int(expand(str(step.get("node", 1)), world.vars)) - 1]
        if kind == "kill":
            node.kill()
        elif kind == "stop":
            with contextlib.suppress(subprocess.TimeoutExpired):
                node.terminate(10)
            node.kill()
            code = node.proc.returncode
            want = plain(step["expect"]["exit"]) if "exit" in step.get("expect", {}) else None
            if want is not None and code != want:
                return ["exit status after SIGTERM: want %s, got %s" % (want, code)]
        elif kind == "start":
            try:
                node.launch()
                if step.get("wait", True):
                    node.wait_until_ready(self.opts.start_timeout)
            except StartError as e:
                return ["restart: " + " ".join(str(e).split())[:600]]
        elif kind == "sleep":
            time.sleep(plain(step["seconds"]))
        else:
            raise CaseError("unknown action %r" % kind)
        return []

    def send(self, world, cases, step):
        node = world.nodes[int(expand(str(step.get("node", 1)), world.vars)) - 1]
        path = expand(step["path"], world.vars)
        if "q" in step:
            path += ("&" if "?" in path else "?") + "q=" + urllib.parse.quote(expand(step["q"], world.vars))
        headers = [(k, expand(v, world.vars)) for k, v in step.get("headers", {}).items()]
        spec = step.get("body")
        if isinstance(spec, dict) and "json" in spec and not any(k.lower() == "content-type" for k, _ in headers):
            headers.append(("Content-Type", "application/json"))
        if "auth" in step:
            headers.append(("Authorization", basic(step["auth"])))
        body = body_bytes(world, cases, spec)
        started = time.monotonic()
        try:
            resp = http_request(node.port, step["method"], path, headers, body, plain(step.get("timeout", 10)), bool(step.get("chunked")))
        except (OSError, http.client.HTTPException, ValueError) as e:
            why = "%s: %s" % (type(e).__name__, e)
            if node.proc.poll() is not None:
                why = "the server is not running (status %s)" % node.proc.returncode
            elif isinstance(e, TimeoutError):
                world.timeouts += 1
            return None, ["request failed: " + why], time.monotonic() - started
        return resp, [], time.monotonic() - started

    def step(self, world, cases, step, where):
        started = time.monotonic()
        resp = None
        try:
            if "action" in step:
                self.count(where, self.act(world, step), time.monotonic() - started)
                return
            exp = step.setdefault("expect", {})
            of_rqlite = exp
            deviation = {} if self.opts.record or self.opts.record_deviations else self.deviations["steps"].get(where, {})
            exp = deviation.get(self.opts.mode, deviation.get("both", exp))
            repeat = plain(step.get("repeat", 1))
            deadline = started + plain(step.get("retry_until", 0))
            recording = self.opts.record
            for i in range(repeat):
                world.vars["i"] = i
                while True:
                    resp, problems, seconds = self.send(world, cases, step)
                    if resp is not None and not recording:
                        problems = check(world, resp, exp, seconds)
                    elif resp is not None and "retry_until" in step:
                        problems = check(world, resp, {k: v for k, v in exp.items() if k != "mask"}, seconds)
                    if not problems or time.monotonic() >= deadline:
                        break
                    time.sleep(0.05)
                if problems:
                    break
            if recording and resp is not None and not problems:
                notes = []
                step["expect"] = record(world, resp, exp, notes)
                problems = ["while recording: " + n for n in notes]
            if self.opts.record_deviations and resp is not None:
                answers = self.answers.setdefault(where, {})
                if problems:
                    answers[self.opts.mode] = self.deviation(world, resp, exp)
                    problems = []
            if exp is not of_rqlite and not problems:
                if deviation["why"] not in self.deviations["reasons"]:
                    problems = ["its deviation has no reason"]
                elif not check(world, resp, of_rqlite, seconds):
                    problems = ["it is listed as a deviation, but equals the answer of rqlite"]
            if resp is not None:
                self.save(world, step, resp)
            self.count(where, problems, time.monotonic() - started, resp)
        except CaseError as e:
            self.count(where, [str(e)], time.monotonic() - started, resp)
        except Exception as e:                                      # a broken case must not stop the run
            self.count(where, ["%s: %s" % (type(e).__name__, e)], time.monotonic() - started, resp)

    @staticmethod
    def deviation(world, resp, exp):
        """The status and the body of this answer, with the matchers of `exp` if they still fit."""
        notes = []
        try:
            new = record(world, resp, {k: v for k, v in exp.items() if k != "headers"}, notes)
        except ValueError:
            notes = ["the body is of another kind"]
        if notes:
            new = record(world, resp, {}, [])
        del new["headers"]
        return new

    def write_deviations(self):
        steps = self.deviations["steps"]
        for where, answers in self.answers.items():
            why = steps.pop(where, {}).get("why", "")
            if len(answers) == 2 and answers["default"] == answers["lenient"]:
                answers = {"both": answers["default"]}
            if answers:
                steps[where] = {"why": why, **answers}
        self.deviations["steps"] = dict(sorted(steps.items()))
        with open(DEVIATIONS, "w", encoding="utf-8") as f:
            f.write(pretty(self.deviations) + "\n")

    def save(self, world, step, resp):
        for name, src in step.get("save", {}).items():
            if "body" in src:
                world.blobs[name] = gzip.decompress(resp.body) if src.get("gunzip") else resp.body
            elif "header" in src:
                world.vars[name] = resp.header(src["header"])
            else:
                try:
                    val = lookup(parse_json(resp.body.decode("utf-8")), src["json"])
                except ValueError:
                    val = ABSENT
                if val is ABSENT:
                    world.vars.pop(name, None)
                else:
                    world.vars[name] = val if isinstance(val, str) else to_json(val)

    # -- groups -----------------------------------------------------------------------------

    def unit(self, job):
        """Groups that share one server process (usually just one)."""
        topic, cases, groups = job
        try:
            world = World(self.opts, groups[0])
        except (StartError, CaseError) as e:
            for group in groups:
                with self.lock:
                    self.failed += len(group["steps"])
                self.say("FAIL %s/%s (all %d steps): server did not start: %s" % (topic, group["name"], len(group["steps"]), e))
            return
        try:
            for group in groups:
                world.timeouts = 0
                for i, step in enumerate(group["steps"]):
                    if world.timeouts >= GIVE_UP:
                        with self.lock:
                            self.failed += len(group["steps"]) - i
                        self.say("FAIL %s/%s (the last %d steps): not run, the server let %d requests time out" % (topic, group["name"], len(group["steps"]) - i, GIVE_UP))
                        break
                    self.step(world, cases, step, "%s/%s/%s" % (topic, group["name"], step["name"]))
        finally:
            world.close()

    def run(self, files):
        jobs, shared = [], {}
        for topic, cases, doc in files:
            for group in doc["groups"]:
                if self.opts.only and not self.opts.only.search("%s/%s" % (topic, group["name"])):
                    continue
                if group.get("fresh", True):
                    jobs.append((topic, cases, [group]))
                else:
                    key = to_json([group.get("flags", []), plain(group.get("nodes", 1)), topic])
                    if key not in shared:
                        shared[key] = (topic, cases, [])
                        jobs.append(shared[key])
                    shared[key][2].append(group)
        # the slowest first, so that the workers finish together
        jobs.sort(key=lambda j: -(10 * plain(j[2][0].get("nodes", 1)) + sum(len(g["steps"]) for g in j[2])))
        with concurrent.futures.ThreadPoolExecutor(self.opts.jobs) as pool:
            for done in [pool.submit(self.unit, job) for job in jobs]:
                done.result()
        return len(jobs)


def load_cases(folder):
    if not os.path.isdir(folder):
        raise CaseError("no such case directory: %s" % folder)
    files = []
    for name in sorted(os.listdir(folder)):
        if name.endswith(".json"):
            path = os.path.join(folder, name)
            try:
                with open(path, encoding="utf-8") as f:
                    doc = parse_json(f.read())
            except ValueError as e:
                raise CaseError("%s: %s" % (path, e))
            if isinstance(doc, dict) and "groups" in doc:
                files.append((name[:-5], folder, doc))
    if not files:
        raise CaseError("no case files in %s" % folder)
    return files


def preflight(opts):
    """Start a plain node once, so that a server that cannot start gives one clear message."""
    if not os.path.isfile(opts.server) or not os.access(opts.server, os.X_OK):
        raise StartError("%s is not an executable file" % opts.server)
    World(opts, {"nodes": Num("1")}).close()


def main():
    ap = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    ap.add_argument("--server", default=BINARY, metavar="PATH", help="server to test (default: target/release/ferrolite)")
    ap.add_argument("--serve-args", default="serve", metavar="ARGS", help="arguments before the flags (default: serve)")
    ap.add_argument("--cases", default=os.path.join(HERE, "cases"), metavar="DIR", help="case directory (default: cases/ beside this file)")
    ap.add_argument("--only", metavar="REGEX", help="only groups whose topic/group name matches")
    ap.add_argument("--record", action="store_true", help="write the answers of this server into the case files")
    ap.add_argument("--mode", choices=MODES, help="only with the defaults, or only with -strict-requests=false (default: both)")
    ap.add_argument("--record-deviations", action="store_true", help="write the answers that differ into deviations.json")
    ap.add_argument("--base-flags", metavar="FLAGS", help="flags given to every node instead of the short election timeouts")
    ap.add_argument("--jobs", type=int, default=4, metavar="N", help="server processes at work at the same time (default 4)")
    ap.add_argument("--start-timeout", type=float, default=20, metavar="S", help="seconds a node may take until /readyz is 200 (default 20)")
    ap.add_argument("--keep", action="store_true", help="keep the temporary directories")
    ap.add_argument("-v", "--verbose", action="store_true", help="print every step, and the answer of a failing one")
    opts = ap.parse_args()
    opts.server = os.path.abspath(opts.server)
    modes = [opts.mode] if opts.mode else ["default"] if opts.record else list(MODES)
    opts.mode = modes[0]
    started = time.monotonic()
    runner = Runner(opts)
    try:
        opts.only = re.compile(opts.only) if opts.only else None
        files = load_cases(opts.cases)
        preflight(opts)
    except (CaseError, re.error) as e:
        print("conformance: %s" % e, file=sys.stderr)
        return 2
    except StartError as e:
        print("conformance: the server did not start: %s" % e, file=sys.stderr)
        return 2
    groups = 0
    for opts.mode in modes:
        groups += runner.run(files)
    if opts.record_deviations:
        runner.write_deviations()
    if opts.record:
        for topic, folder, doc in files:
            with open(os.path.join(folder, topic + ".json"), "w", encoding="utf-8") as f:
                f.write(pretty(doc) + "\n")
    if opts.verbose:
        print("%d server starts, %.1f s" % (groups, time.monotonic() - started))
    print("%d passed, %d failed" % (runner.passed, runner.failed))
    if runner.passed + runner.failed == 0:
        print("conformance: no step was run", file=sys.stderr)
        return 2
    return 1 if runner.failed else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
