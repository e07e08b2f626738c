"""The programs that source.sh installed."""

from kit import DIST, Case, run


class Source(Case):
    def test_every_kind_of_build_joins_the_cluster_of_the_checkout(self):
        built = [f"target/packaging/installed/{way}/bin/ferrolite" for way in ["checkout", "git", "crate"]]
        self.assertRegex(run(built[-1], "version"), "commit [0-9a-f]{40}")
        released = DIST / "image" / run("dpkg", "--print-architecture") / "bin/ferrolite"
        self.cluster([*built, released])
