"""The service under a real systemd, in a container with a clean Debian."""

from kit import DIST, VERSION, Case, run, until

ARCH = run("dpkg", "--print-architecture")
DEB = f"ferrolite_{VERSION}-1_{ARCH}.deb"
CONF = "/etc/ferrolite/ferrolite.conf"


class Service(Case):
    def boot(self):
        # systemd needs the capability to set up the sandbox of the unit.
        self.machine = self.container(
            *["--systemd=always", "--cap-add=SYS_ADMIN", "--network=none"],
            *["-v", f"{DIST}:/dist:ro", "-v", f"{self.dir}:/new:ro"],
            *["localhost/bookworm", "/lib/systemd/systemd"],
        )
        until("systemd", lambda: self.sh("systemctl is-active multi-user.target"))

    def sh(self, script, status=0):
        return run("podman", "exec", self.machine, "sh", "-ec", script, status=status)

    def unit(self, name):
        return self.sh(f"systemctl show --value -p {name} ferrolite")

    def write(self):
        self.sh("ferrolite shell \"CREATE TABLE t AS SELECT 'kept' AS x\"")

    def has_data(self):
        until("the row", lambda: "kept" in self.sh("ferrolite shell 'SELECT x FROM t'"))

    def test_lintian_finds_no_error(self):
        print(run("lintian", "--fail-on=error", *DIST.glob(f"ferrolite_{VERSION}-*.deb")))

    def test_the_data_outlives_crash_upgrade_removal_and_purge(self):
        run("dpkg-deb", "-R", DIST / DEB, self.dir / "next")
        run("sed", "-i", "/^Version:/s/-1$/-2/", self.dir / "next/DEBIAN/control")
        run("dpkg-deb", "-Znone", "-b", self.dir / "next", self.dir / "next.deb")
        self.boot()
        install = f"dpkg -i /dist/{DEB}; echo 'FERROLITE_FLAGS=\"-node-id one -fk\"' >>{CONF}"
        self.sh(install)
        self.assertEqual(self.unit("ActiveState"), "inactive")
        self.assertEqual(self.sh("systemd-analyze verify ferrolite.service 2>&1"), "")
        self.sh("systemctl enable --now ferrolite")
        self.write()
        self.assertEqual(self.unit("StatusText"), "Serving at http://localhost:4001")

        pid = self.unit("MainPID")
        self.assertEqual(self.sh(f"stat -c %U /proc/{pid}"), "ferrolite")
        self.assertRegex(self.sh(f"cat /proc/{pid}/status"), r"CapBnd:\s0+\n(.|\n)*NoNewPrivs:\s1")
        self.assertRegex(self.sh(f"cat /proc/{pid}/mounts"), r" / \w+ ro,")
        for path in ["status", "metrics", "db/backup?vacuum"]:
            self.sh(f"curl -fsS -o /dev/null 'localhost:4001/{path}'")
        self.sh("systemctl reload ferrolite")
        self.assertEqual(self.unit("MainPID"), pid)
        self.sh(f"kill -9 {pid}")
        self.has_data()

        pid = self.unit("MainPID")
        self.sh("dpkg -i /new/next.deb")
        self.assertNotIn(self.unit("MainPID"), [pid, "0"])
        self.has_data()
        self.assertIn("-node-id one", self.sh(f"cat {CONF}"))

        self.sh("dpkg -r ferrolite")
        self.assertEqual(self.unit("ActiveState"), "inactive")
        self.sh(f"test -e {CONF}; dpkg -P ferrolite; test ! -e {CONF}")
        self.sh(f"{install}; systemctl start ferrolite")
        self.has_data()

        self.sh(f"systemctl stop ferrolite; echo FERROLITE_FLAGS=-wrong >>{CONF}")
        self.sh("systemctl start ferrolite", status=1)
        self.assertEqual(self.unit("ActiveState"), "failed")

    def test_the_archive_installs_as_the_guide_says(self):
        self.boot()
        self.sh(f"""
            tar -xf /dist/ferrolite-{VERSION}-linux-{ARCH}.tar.gz -C /usr/local --strip-components=1 --no-overwrite-dir
            install -Dm644 -t /etc/ferrolite /usr/local/share/doc/ferrolite/ferrolite.conf
            systemd-sysusers
            systemctl enable --now ferrolite
        """)
        self.write()
        self.has_data()

    def test_the_steps_of_init_start_a_node_whose_backup_storage_may_then_vanish(self):
        self.boot()
        # For a loopback address, init prints only how to start the node by hand.
        self.sh("echo 127.0.0.1 db1 >>/etc/hosts")
        printed = self.sh(f"dpkg -i /dist/{DEB}; ferrolite init -backup file:///mnt/nas/shop /root/site db1")
        steps = printed.split("\nWith systemd")[1].split("\n\n")[0].split("\n", 1)[1]
        self.sh(f'sudo() {{ "$@"; }}; cd /root/site\n{steps}')
        admin = ". /root/site/admin.env; ferrolite"
        until("the node", lambda: self.unit("ActiveState") == "active")
        self.sh(f"{admin} shell \"CREATE TABLE t AS SELECT 'kept' AS x\"; ferrolite backup-now")

        self.sh("systemctl stop ferrolite; mv /mnt/nas /mnt/away; systemctl start ferrolite")
        until("the row", lambda: "kept" in self.sh(f"{admin} shell 'SELECT x FROM t'"))
        until("the alarm", lambda: "continuous_backups" in self.sh(f"{admin} status || true"))
        # Without its data too, the node would form an empty cluster.
        self.sh("systemctl stop ferrolite; rm -r /var/lib/ferrolite/*")
        self.sh("systemctl start ferrolite", status=1)
