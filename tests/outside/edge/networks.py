"""What lies between a device and its cluster: nginx, an HTTP proxy, NAT and a narrow link."""

import contextlib
import json
import os
import socket
import ssl
from collections.abc import Sequence

import pysite
from pynode import free_port, key_pair
from pyscript import expect, serving
from pysite import Site
from setups import nginx_with, plain_nginx
from world import Device, LeftOut, Server, World, long_story, need, story, wait

PUBLIC, ROUTER = "192.0.2.1", "192.0.2.2"


class Authority:
    """Signs a certificate for servers and one for devices."""

    def __init__(self, world: World, name: str = "ca") -> None:
        need("openssl")
        self.folder = world.folder / name
        self.folder.mkdir()
        self.ca, key = self.make("ca")
        signed = ["-CA", self.ca, "-CAkey", key, "-addext", "basicConstraints=CA:FALSE"]
        self.server = self.make("server", *signed, "-addext", f"subjectAltName=DNS:localhost,IP:127.0.0.1,IP:{PUBLIC}")
        self.client = self.make("client", *signed)
        self.trust = ["-follow-ca-cert", self.ca]
        self.identity = ["-follow-cert", self.client[0], "-follow-key", self.client[1]]

    def make(self, name: str, *more: str) -> tuple[str, str]:
        return key_pair(self.folder / name, f"{self.folder.name} {name}", *more)


def balancer(world: World, members: Sequence[Server], authority: Authority, host: str = "127.0.0.1") -> str:
    """Starts nginx as docs/proxies.md configures it, with TLS and client certificates. Returns its URL."""
    need("nginx")
    config, port = plain_nginx([member.port for member in members]), free_port()
    config = config.replace("listen 8080;", f"listen {host}:{port} ssl; listen 8080; ssl_certificate {authority.server[0]}; "
                            f"ssl_certificate_key {authority.server[1]}; ssl_client_certificate {authority.ca}; ssl_verify_client on;")
    world.stack.enter_context(nginx_with(world.folder, config))
    return f"https://{host}:{port}"


def gets_nothing(world: World, name: str, url: str, *flags: str) -> str:
    """Returns the error that such a device shows."""
    device = Device(world, name, url, flags)
    device.launch()
    error = wait(f"{name} shows an error", lambda: device.edge()["error"])
    expect(device.call("GET", "/readyz")[0] == 503 and not device.edge()["applied_index"], f"{name} has got data")
    device.kill()
    return str(error)


def members_are_killed(world: World, device: Device, victims: Sequence[Server]) -> None:
    for member in victims:
        member.kill()
        device.advances()
        member.start()
    world.all_equal(device)
    expect(device.edge()["snapshots"] == 1, "a change of the member has cost a snapshot")


@story
def nginx_balances_and_ends_tls(world: World) -> None:
    members, authority = world.cluster(3, ballast_kb=2000), Authority(world)
    url = balancer(world, members, authority)
    world.keep_writing()
    device = world.device("van", url, *authority.trust, *authority.identity)
    device.advances()
    # Its answer lasts ten minutes, so nothing would arrive if nginx buffered it.
    with world.quiet():
        metered = world.device("boat", url, "-metered-link", *authority.trust, *authority.identity)
        for _ in range(2):
            world.all_equal(metered)
    metered.kill()
    gets_nothing(world, "anonymous", url, *authority.trust)
    source = members[0].listed("van")["source"]
    members_are_killed(world, device, [member for member in members if member.name == source])


@story
def certificates_are_checked_at_both_ends(world: World) -> None:
    [source], authority, other = world.cluster(), Authority(world), Authority(world, "other")
    source.terminate()
    source.flags = ["-http-cert", authority.server[0], "-http-key", authority.server[1], "-http-verify-client", "-http-ca-cert", authority.ca]
    source.tls = ssl.create_default_context(cafile=authority.ca)
    source.tls.load_cert_chain(*authority.client)
    source.start()
    url = source.url
    world.all_equal(world.device("van", url, *authority.trust, *authority.identity))
    gets_nothing(world, "anonymous", url, *authority.trust)
    gets_nothing(world, "foreign", url, *authority.trust, *other.identity)
    expect("certificate" in (error := gets_nothing(world, "wary", url, *other.trust, *authority.identity)), f"the cause is not named: {error}")


class Internet:
    """A data centre, in which the story goes on, and a shop behind a router with NAT. The data centre has no route to the shop."""

    def __init__(self) -> None:
        need("ip", "tc", "nft", "unshare")
        if not pysite.are_allowed():
            raise LeftOut("it needs the privilege to make network namespaces")
        self.shop, self.router, self.centre = Site("10.0.0.2"), Site(ROUTER), Site(PUBLIC)
        self.centre.connect(self.router, "wan")
        self.router.connect(self.shop, "lan", ("10.0.0.1", self.shop.address))
        self.shop.run("ip route add default via 10.0.0.1")
        with self.router.entered(), open("/proc/sys/net/ipv4/ip_forward", "w") as file:
            file.write("1")
        self.router.run("nft add table ip nat ; add chain ip nat out { type nat hook postrouting priority 100 ; } ; "
                        "add rule ip nat out oifname wan masquerade random")

    def device(self, world: World, url: str, authority: Authority) -> Device:
        device = Device(world, "shop", url, [*authority.trust, *authority.identity])
        device.site = self.shop
        return device

    def renumber(self, address: str) -> None:
        """The router gets another public address, and forgets its connections. Neither end is told."""
        self.router.run("ip address flush dev wan")
        self.router.run(f"ip address add {address}/24 dev wan")

    def limit(self, kbit: int) -> None:
        for site in (self.centre, self.router):
            site.run(f"tc qdisc replace dev wan root tbf rate {kbit}kbit burst 4k latency 400ms")

    def carried(self) -> int:
        """The bytes towards the shop, with all headers."""
        return int(json.loads(self.centre.run("tc -s -j qdisc show dev wan"))[0]["bytes"])


@long_story
def behind_nat(world: World) -> None:
    internet = Internet()
    members, authority = world.cluster(3, ballast_kb=2000), Authority(world)
    device = internet.device(world, balancer(world, members, authority, PUBLIC), authority)
    world.keep_writing()
    device.flags += ["-trust-network", "-http-addr", f"0.0.0.0:{device.port}", "-http-adv-addr", f"{internet.shop.address}:{device.port}"]
    device.start()
    for address in (ROUTER, internet.shop.address):
        with contextlib.closing(socket.socket()) as probe:
            expect(probe.connect_ex((address, device.port)), f"the data centre reaches the device at {address}")
    device.advances()
    internet.renumber("192.0.2.3")
    device.advances()
    members_are_killed(world, device, members)


@long_story
def through_an_http_proxy(world: World) -> None:
    """It runs on the router. A source on loopback would never be asked through it."""
    need("tinyproxy")
    internet = Internet()
    [source], authority = world.cluster(ballast_kb=500), Authority(world)
    plain_url, config = f"http://{PUBLIC}:{source.port}", world.folder / "tinyproxy.conf"
    source.terminate()
    source.flags += ["-trust-network", "-http-addr", f"0.0.0.0:{source.port}", "-http-adv-addr", f"{PUBLIC}:{source.port}"]
    source.start()
    config.write_text("Port 3128\nListen 10.0.0.1\nBasicAuth gate keeper\nLogLevel Warning\n")
    proxy = "http://gate:keeper@10.0.0.1:3128"
    secure = internet.device(world, balancer(world, [source], authority, PUBLIC), authority)
    plain, direct = (Device(world, name, plain_url, []) for name in ("plain", "direct"))
    plain.site = direct.site = internet.shop
    plain.variables, secure.variables, direct.variables = {"HTTP_PROXY": proxy}, {"HTTPS_PROXY": proxy}, {"HTTP_PROXY": proxy, "NO_PROXY": PUBLIC}
    world.keep_writing()
    direct.start()
    for device in (plain, secure):
        device.launch()
        error = wait(f"{device.name} misses its proxy", lambda it=device: it.edge()["error"])
        expect("keeper" not in error and device.call("GET", "/readyz")[0] == 503, f"{device.name} avoids its proxy, or shows the password: {error}")
    with internet.router.entered():
        world.stack.enter_context(serving(["tinyproxy", "-d", "-c", str(config)], world.folder / "tinyproxy.log", "10.0.0.1", 3128))
    for device in (plain, secure):
        device.wait_until_ready()
    world.all_equal(plain, secure, direct)


@long_story
def a_link_of_64_kbit(world: World) -> None:
    internet = Internet()
    internet.limit(64)
    [source], authority = world.cluster(ballast_kb=600), Authority(world)
    device = internet.device(world, balancer(world, [source], authority, PUBLIC), authority)
    world.keep_writing(1)
    size = source.size()
    device.launch()
    wait("half of the snapshot is there", lambda: (it := device.edge()["snapshot"]) and it["pages"] > it["pages_total"] / 2, 300)
    device.kill()
    device.start(300)
    expect(internet.carried() < 1.5 * size, f"a database of {size} bytes has taken {internet.carried()}")
    device.advances()
    # This entry is under way for longer than an answer of the source lasts.
    before, large = internet.carried(), 200_000
    source.write(f"INSERT INTO ballast(data) VALUES (x'{os.urandom(large).hex()}')")
    world.all_equal(device, limit_s=300)
    expect(internet.carried() - before < 1.8 * large, f"an entry of {large} bytes has taken {internet.carried() - before}")
    expect(device.edge()["snapshots"] == 1, "the device has not kept up")


@long_story
def a_slow_device_does_not_hold_up_the_others(world: World) -> None:
    """The entry is more than the source keeps in memory for its followers, and would take the narrow link half an hour."""
    internet = Internet()
    [source] = world.cluster(1, "-memory-budget", "128MB")
    source.terminate()
    source.flags += ["-trust-network", "-http-addr", f"0.0.0.0:{source.port}", "-http-adv-addr", f"{PUBLIC}:{source.port}"]
    source.start()
    fast, slow = world.device("fast", source.url), Device(world, "slow", f"http://{PUBLIC}:{source.port}", [])
    slow.site = internet.shop
    slow.start()
    world.all_equal(fast, slow)
    internet.limit(64)
    count = slow.count()
    source.write(*(["INSERT INTO ballast(data) VALUES (?)", f"x'{os.urandom(1 << 20).hex()}'"] for _ in range(14)))
    wait("the entry is on its way to the slow device", lambda: internet.carried() > 20_000)
    for _ in range(5):
        fast.advances()
    expect(slow.count() == count, "the link is not narrow")
    internet.limit(100_000)
    world.all_equal(fast, slow, limit_s=300)
