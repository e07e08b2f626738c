#!/usr/bin/env python3
"""The write rate of three nodes on small disks, as a share of that on large ones.

    small_disks.py --server target/release/ferrolite [--runs 3]

Needs root and loop devices. Each node has an ext4 file system in a sparse file.
"""
import contextlib
import os
import shutil
import tempfile

import rig
from pynode import bench

SIZES_MIB = [32_768, 4300, 1150, 350, 110]
CLIENTS = [1, 16, 128]


def measure(server: str, size_mib: int) -> tuple[int, list[float]]:
    """Returns the free MiB, and the writes a second for each number of clients."""
    with tempfile.TemporaryDirectory() as work, contextlib.ExitStack() as stack:
        folders = [os.path.join(work, name) for name in "abc"]
        for folder in folders:
            rig.make_ext4(f"{folder}.img", size_mib << 20)
            stack.enter_context(rig.mounted(f"{folder}.img", folder))
        leader = rig.cluster(stack, server, folders)[0]
        free = shutil.disk_usage(folders[0]).free >> 20
        results = [bench(server, leader, f"-connections={count}", "-duration=2s", "-reads=0") for count in CLIENTS]
        return free, [result["all"]["requests_per_s"] for result in results]


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--runs", type=rig.positive, default=3)
    options = parser.parse_args()
    rig.need_loop_devices()
    for _ in range(options.runs):
        measured = [measure(options.server, size) for size in SIZES_MIB]
        rig.table(["free MiB", *(f"{count} clients" for count in CLIENTS)], [
            [str(free), *(f"{rate:,.0f} ({rate / large:.2f})" for rate, large in zip(rates, measured[0][1], strict=True))]
            for free, rates in measured])


if __name__ == "__main__":
    rig.run(main)
