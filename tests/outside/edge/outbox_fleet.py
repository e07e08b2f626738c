"""A fleet writes numbered readings to its outboxes during faults. Each must end in the table once and in order, or among the rejected.

A negative reading violates a constraint, so the oracle knows which ones must be rejected.
"""

import contextlib
import itertools
import json
import os
import random
import shutil
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from histories import backed_up_write, backup_config
from link import Link
from outbox_member import hub
from power_loss import Volume
from pynode import ERRORS
from pyscript import Failed, expect
from world import Device, LeftOut, Server, World, long_story, need, story, wait

# The name of the device, and the value.
Reading = tuple[str, int]


class Sensor(Device):
    """A device with a writer, which repeats each reading under its key until it is accepted."""

    def __init__(self, world: World, name: str, source: str, member: Server) -> None:
        self.uplink = Link(member.port)
        super().__init__(world, name, source, ["-outbox=16MiB", "-outbox-to", self.uplink.url])
        # A clone begins with those of its original.
        self.accepted: list[Reading] = []
        self.refusals = 0
        self.writing = threading.Lock()

    def offer(self) -> Reading:
        number = len(self.accepted) + 1
        reading = (self.name, -number if number % 10 in (4, 7, 8) else number)
        body = [["INSERT INTO readings (device, n, padding) VALUES (?, ?, ?)", *reading, "x" * (number % 3 * 2000)]]
        status, text = self.call("POST", "/db/outbox", body, self.headers | {"Idempotency-Key": str(reading)})
        self.refusals += status == 507
        expect(status == 202, f"{self.name} responds with {status} {text!r}")
        self.accepted.append(reading)
        return reading

    def begin(self) -> None:
        def step() -> None:
            with self.writing, contextlib.suppress(*ERRORS):
                self.offer()

        self.start()
        self.world.repeat(step, 0.05)

    def writes_on(self) -> None:
        goal = len(self.accepted) + 5
        wait(f"{self.name} accepts readings", lambda: len(self.accepted) >= goal)

    def drain(self) -> None:
        """The writer is paused. Afterwards no reading is in doubt, and the next one is valid."""
        wait(f"{self.name} accepts readings", lambda: self.offer()[1] % 10 == 0)
        wait(f"{self.name} has delivered all", lambda: self.ask("/status?key=outbox")["waiting"] == 0)

    def rejected(self) -> list[Reading]:
        found, after = [], 0
        while page := self.ask(f"/db/outbox?after={after}")["writes"]:
            expect(all(it.get("error") for it in page), f"{self.name} lists a write without an error")
            found += [tuple(json.loads(it["body"])[0][1:3]) for it in page]
            after = page[-1]["id"]
        return found


class Campaign:
    def __init__(self, world: World, members: int) -> None:
        self.world, self.backups = world, backup_config(world)
        self.flags = ["-auto-backup", str(self.backups)]
        first, last = hub(world, members, *self.flags)[0], world.members[-1]
        sources = ",".join(member.url for member in world.members)
        self.relay = world.device("relay", sources)
        self.sensors = [Sensor(world, "van", sources, first), Sensor(world, "till", self.relay.url, last)]
        for sensor in self.sensors:
            sensor.begin()
        # The readings that a restore has taken. They return only if a device has missed their receipt.
        self.lost: set[Reading] = set()
        self.volumes: dict[str, Volume] = {}

    def table(self) -> list[Reading]:
        sql = "SELECT device, n FROM readings ORDER BY rowid"
        [rows] = wait("the cluster responds", lambda: [self.world.members[0].rows(sql, "level=linearizable")])
        return [(device, n) for device, n in rows]

    def judge(self) -> None:
        with contextlib.ExitStack() as paused:
            for sensor in self.sensors:
                paused.enter_context(sensor.writing)
                sensor.drain()
            table = self.table()
            expect(not (twice := [it for it, count in Counter(table).items() if count > 1]), f"these have run twice: {twice}")
            for sensor in self.sensors:
                due = [it for it in sensor.accepted if it not in self.lost]
                rejected, known = sensor.rejected(), set(due)
                expect(not (both := set(rejected) & set(table)), f"these are rejected and in the table: {both}")
                for place, found, is_valid in (("the table", table, True), ("the rejected", rejected, False)):
                    own, wanted = [it for it in found if it in known], [it for it in due if (it[1] > 0) == is_valid]
                    expect(own == wanted, f"for {sensor.name}, {place} differs in {set(own) ^ set(wanted) or 'order'}")
            expect(set(table) <= {it for sensor in self.sensors for it in sensor.accepted}, "a reading was never accepted")
            self.world.all_equal(self.relay, *self.sensors)
        # A repair would hide that replicas have computed different results.
        for server in self.world.servers:
            expect(b"had other results" not in Path(server.log).read_bytes(), f"{server.name} has diverged")

    @contextlib.contextmanager
    def unanswered_batch(self, sensor: Sensor) -> Iterator[None]:
        """The cluster has begun to run a batch, whose response will never arrive."""
        with sensor.writing:
            sensor.drain()
            sensor.uplink.cut()
            backlog = [sensor.offer() for _ in range(20)]
            sensor.uplink.allow(0)
            wait("the batch runs", lambda: backlog[0] in self.table())
            yield
            sensor.uplink.lead_to(random.choice(self.world.members).port)

    def lose_a_response(self, sensor: Sensor) -> None:
        with self.unanswered_batch(sensor):
            pass

    def clone(self, sensor: Sensor) -> None:
        clone = Sensor(self.world, f"clone{len(self.sensors)}", sensor.source, random.choice(self.world.members))
        with self.unanswered_batch(sensor):
            sensor.kill()
            shutil.copytree(sensor.data, clone.data)
            clone.accepted = list(sensor.accepted)
        sensor.start()
        clone.begin()
        self.sensors.append(clone)

    def kill_devices(self, sensor: Sensor) -> None:
        self.relay.kill()
        sensor.kill()
        sensor.start()
        sensor.writes_on()
        self.relay.start()

    def kill_the_leader(self, sensor: Sensor) -> None:
        leader = self.world.leader()
        leader.kill()
        sensor.writes_on()
        leader.start()

    def restore(self, sensor: Sensor) -> None:
        """Goes back to a point in time, with a single member."""
        member = self.world.members[0]
        cluster = member.ask("/status?key=lineage")["cluster"]
        index = backed_up_write(self.world, self.world.leader(), self.backups)
        with self.unanswered_batch(sensor):
            for one in self.sensors:
                one.uplink.cut()
            before = self.table()
            for old in self.world.members:
                old.kill()
            for device in (self.relay, *self.sensors):
                device.setbacks_allowed = 1
            shutil.rmtree(member.data)
            self.world.command("restore", "-cluster", cluster, "-to-index", str(index), str(self.backups), member.data)
            member.flags, self.world.members = self.flags, [member]
            member.start()
            # The unanswered batch has no excuse.
            self.lost |= set(before) - set(self.table()) - set(sensor.accepted[-20:])
        for one in self.sensors:
            one.uplink.lead_to(member.port)

    def move_to_a_volume(self, server: Server) -> None:
        folder = self.world.folder / f"{server.name}.volume"
        folder.mkdir()
        volume = self.volumes[server.name] = Volume(str(folder))
        volume.mount()
        self.world.stack.callback(volume.unmount)
        self.world.stack.callback(server.kill)
        server.terminate()
        server.data = shutil.move(server.data, volume.point)
        # This syncs the copy.
        volume.unmount()
        volume.mount()
        server.start()

    def cut_power(self, *servers: Server) -> None:
        for server in servers:
            self.volumes[server.name].cut_power()
        for server in servers:
            server.kill()
            self.volumes[server.name].unmount()
            self.volumes[server.name].mount()
            server.launch()
        for server in servers:
            server.wait_until_ready()

    def cut_power_of_a_device(self, sensor: Sensor) -> None:
        sensor.duty = None
        self.cut_power(sensor)

    def cut_power_of_the_cluster(self, _: Sensor) -> None:
        self.cut_power(*self.world.members)

    @contextlib.contextmanager
    def full_disks(self, servers: list[Server], effect: str, has_effect: Callable[[], bool]) -> Iterator[None]:
        """Also takes the space that becomes free while it waits for the effect."""
        fillers = [Path(self.volumes[server.name].point, "filler") for server in servers]

        def fill() -> bool:
            for filler, piece_bytes in itertools.product(fillers, (1 << 20, 4096)):
                with contextlib.suppress(OSError), filler.open("ab") as file:
                    while True:
                        os.posix_fallocate(file.fileno(), filler.stat().st_size, piece_bytes)
            return has_effect()

        wait(effect, fill)
        yield
        for filler in fillers:
            filler.unlink()

    def fill_the_card(self, sensor: Sensor) -> None:
        refusals = sensor.refusals
        sensor.uplink.cut()
        with self.full_disks([sensor], f"{sensor.name} responds with 507", lambda: sensor.refusals > refusals):
            sensor.uplink.allow()
            last = next(it for it in reversed(sensor.accepted) if it[1] > 0)
            wait("a full card delivers", lambda: last in self.table())

    def fill_the_cluster(self, sensor: Sensor) -> None:
        with self.full_disks(self.world.members, "readings pile up", lambda: sensor.ask("/status?key=outbox")["waiting"] > 60):
            sensor.writes_on()

    def run(self, *faults: Callable[[Sensor], None]) -> None:
        for fault in faults:
            sensor = random.choice(self.sensors[:2])
            try:
                fault(sensor)
                sensor.writes_on()
            except ERRORS as error:
                raise Failed(f"{fault.__name__} with {sensor.name}: {error}") from error
        self.judge()


@story
def a_fleet_writes_to_its_outboxes(world: World) -> None:
    fleet = Campaign(world, 1)
    fleet.run(fleet.lose_a_response, fleet.kill_devices, fleet.clone, fleet.kill_the_leader, fleet.restore)


@long_story
def a_fleet_writes_to_its_outboxes_through_power_cuts_and_full_disks(world: World) -> None:
    need("mkfs.ext4", "mount")
    if os.geteuid() or not os.path.exists("/dev/loop-control"):
        raise LeftOut("it needs root and loop devices")
    fleet = Campaign(world, 3)
    for server in (*world.members, *fleet.sensors):
        fleet.move_to_a_volume(server)
    faults: list[Callable[[Sensor], None]] = [
        *[fleet.lose_a_response, fleet.kill_devices, fleet.kill_the_leader, fleet.cut_power_of_a_device] * 3,
        fleet.cut_power_of_the_cluster, fleet.clone, fleet.fill_the_card, fleet.fill_the_cluster]
    for _ in range(2):
        fleet.run(*random.sample(faults, len(faults)))
        fleet.run(fleet.restore)


@long_story
def the_outbox_campaign_catches_a_mutant_that_runs_repeats(world: World) -> None:
    if b"FERROLITE_MUTANT" not in Path(world.server).read_bytes():
        raise LeftOut("it needs a program with the feature `testing`")
    os.environ["FERROLITE_MUTANT"] = "outbox_runs_repeats"
    fleet = Campaign(world, 1)
    try:
        fleet.run(fleet.lose_a_response)
    except Failed as failure:
        expect("run twice" in str(failure), f"the campaign has failed for another reason: {failure}")
    else:
        raise Failed("the mutant has passed")
