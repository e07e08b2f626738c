#!/usr/bin/env python3
"""Finds the functions that a node runs every day, and writes the linker script that puts them side by side.

    hot_code.py

Linux brings code into a process in pieces of 64 kB or more. A node runs a small part of the program, but without an order some
of it is in nearly every piece. An old script only costs memory. Run this when `footprint.py` fails, and then build again.

Needs `valgrind`, `openssl`, `curl`, and the linker LLD, which Rust uses on x86-64. The script that it writes also serves GNU ld and ARM.
"""
import bisect
import glob
import os
import re
import subprocess
import tempfile

from footprint import HERE, start, three_nodes, use

ROOT = os.path.realpath(os.path.join(HERE, "..", ".."))
SERVER = os.path.join(ROOT, "target", "release", "ferrolite")
SCRIPT = os.path.join(ROOT, ".cargo", "hot-code.ld")
# A larger section fills its pieces alone, so it can stay where it is.
PIECE_BYTES = 64 * 1024
# A line of LLD's map: address, load address, size, alignment, file:(section).
MAP_LINE = re.compile(r"^ *(\w+) +\w+ +(\w+) +\d+ +.*?([^/(]+?)\)?:\((\.text\S*)\)$")
# The parts of a name that differ between builds: the hashes in Rust's two kinds of symbols, and the marks of compilers on clones.
UNSTABLE = [(r"17h[0-9a-f]{16}E.*", "17h*"), (r"Cs[0-9A-Za-z]{9,11}_", "Cs*_"), (r"\.(llvm|part|isra|constprop)\..*", "*")]


def build(folder):
    """Builds the server. Returns (first address, end, object file, name) of each section with code, in the order of addresses."""
    path = os.path.join(folder, "map")
    subprocess.run(["cargo", "rustc", "--release", "--bin", "ferrolite", "--", "-Clink-arg=-Wl,-Map=" + path], cwd=ROOT, check=True)
    with open(path) as lines:
        found = [match.groups() for match in map(MAP_LINE.match, lines) if match]
    return sorted((int(first, 16), int(first, 16) + int(size, 16), file, name) for first, size, file, name in found)


def start_traced(node):
    node.command[:0] = ["valgrind", "--tool=callgrind", "--fair-sched=yes", "--dump-instr=yes", "--compress-pos=no",
                        "--compress-strings=no", "--callgrind-out-file=%s.trace" % node.data]
    start(node)
    addresses(node)     # the code of the start does not run again


def addresses(node):
    """Returns the addresses in the program that the node has run since the last call."""
    subprocess.run(["callgrind_control", "--dump", str(node.proc.pid)], check=True, capture_output=True)
    with open("/proc/%d/maps" % node.proc.pid) as maps:
        base = next(int(line.split("-")[0], 16) for line in maps if SERVER in line)
    # Valgrind takes only the section `.text` for a part of the program. For other code it gives the address in memory.
    offsets, offset, found = {SERVER: 0, "???": base}, None, set()
    [path] = glob.glob(node.data + ".trace.*")
    with open(path) as lines:
        for line in lines:
            if line.startswith("ob="):
                offset = offsets.get(line[3:].strip())
            elif line.startswith("0x") and offset is not None:
                found.add(int(line.split()[0], 16) - offset)
    os.remove(path)
    return found


def patterns(sections, nodes):
    """Uses the nodes. Returns (file, section) for the code that they run, as patterns of the linker."""
    use(nodes)
    starts, found = [section[0] for section in sections], set()
    for address in set().union(*map(addresses, nodes)):
        first, end, file, name = sections[bisect.bisect(starts, address) - 1]
        if first <= address < end and end - first < PIECE_BYTES:
            # Assembler files have one section for all their functions.
            found.add(("*" + file, name) if name == ".text" else ("*", name))
    for unstable, wildcard in UNSTABLE:
        found = {(file, re.sub(unstable, wildcard, name)) for file, name in found}
    return found


def group(title, found):
    """Returns lines of the script. All functions are in one rule, because the linker reads all sections for each rule."""
    files = ["%s(%s)" % pattern for pattern in sorted(found) if pattern[0] != "*"]
    return ["/* %s */" % title, *files, "*(", *sorted(name for file, name in found if file == "*"), ")"]


def main():
    with tempfile.TemporaryDirectory() as folder:
        sections = build(folder)
        nodes = three_nodes(SERVER, folder)
        start_traced(nodes[0])
        alone = patterns(sections, nodes[:1])
        start_traced(nodes[1])
        together = patterns(sections, nodes[:2]) - alone
        for node in nodes:
            node.kill()
    lines = ["/* The code that a node runs every day, side by side. tests/bench/hot_code.py writes this file and says why. */",
             "SECTIONS { .text.hot : {", *group("One node", alone), *group("A cluster", together), "} } INSERT BEFORE .text;"]
    with open(SCRIPT, "w") as file:
        file.write("\n".join(lines) + "\n")
    print("%s: %d patterns for one node, %d more for a cluster" % (SCRIPT, len(alone), len(together)))


if __name__ == "__main__":
    main()
