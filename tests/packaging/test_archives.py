"""The tar.gz files: the programs of all architectures, the man page and the completions."""

import os
import re

from kit import DIST, VERSION, Api, Case, run, until


class Archives(Case):
    def unpack(self, arch=None):
        name = f"ferrolite-{VERSION}-linux-{arch or run('dpkg', '--print-architecture')}"
        run("tar", "-C", self.dir, "-xf", DIST / f"{name}.tar.gz")
        return self.dir / name

    def architectures(self):
        found = re.findall(r"linux-(\w+)\.tar\.gz", (DIST / "SHA256SUMS").read_text())
        self.assertTrue(found)
        return found

    def test_checksums_cover_every_artefact(self):
        checked = run("sha256sum", "-c", "SHA256SUMS", cwd=DIST).splitlines()
        self.assertEqual(len(checked), 2 * len(self.architectures()))

    def test_programs_are_small_and_need_only_an_old_c_library(self):
        for arch in self.architectures():
            with self.subTest(arch):
                program = self.unpack(arch) / "bin/ferrolite"
                elf = run("readelf", "-dV", program)
                newest = max(map(int, re.findall(r"GLIBC_2\.(\d+)", elf)))
                self.assertLessEqual(newest, int(os.environ["GLIBC"].split(".")[1]))
                for library in re.findall(r"Shared library: \[(.*)\]", elf):
                    self.assertRegex(library, r"^(lib(c|m|dl|pthread)\.so|ld-linux)")
                self.assertLess(program.stat().st_size, 35_000_000)

    def test_programs_of_one_word_size_form_a_cluster(self):
        programs = {arch: run("tests/arm.sh", arch, DIST) for arch in self.architectures()}
        for program in programs.values():
            self.assertRegex(run(program, "-version"), rf"ferrolite\.{VERSION} .*commit [0-9a-f]{{40}}")
        if armhf := programs.pop("armhf", None):
            self.cluster([armhf, armhf])
        if programs:
            self.cluster(list(programs.values()))

    def test_a_backtrace_has_names(self):
        flags = ["-http-addr=127.0.0.1:5001", "-raft-addr=127.0.0.1:5002"]
        program = self.unpack() / "bin/ferrolite"
        node = self.spawn(program, "serve", *flags, self.dir / "data")
        api = Api("http://127.0.0.1:5001").ready()
        endless = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n FROM c) SELECT count(*) FROM c"
        self.spawn(program, "shell", api.url, endless)

        def stacks():
            return run("gdb", "-batch", "-p", node.pid, "-ex", "thread apply all bt")

        frames = re.compile(r"sqlite3VdbeExec.*\n(#.*\n)*#.*ferrolite_sql(ite)?(\[\w+\])?::")
        until("frames of Rust below SQLite", lambda: frames.search(stacks()))

    def test_licences_are_included(self):
        doc = self.unpack() / "share/doc/ferrolite"
        self.assertIn("MIT License", (doc / "LICENSE").read_text())
        self.assertIn("OpenSSL", (doc / "THIRD-PARTY-NOTICES").read_text())

    def test_the_man_page_and_the_completions_know_every_flag(self):
        prefix = self.unpack()
        flags = re.findall(r"^\| `(-\S+)`", run(prefix / "bin/ferrolite", "flags", "-markdown"), re.MULTILINE)
        self.assertGreater(len(flags), 80)
        page = run("man", "-l", prefix / "share/man/man1/ferrolite.1")
        self.assertLessEqual({*flags, "-to-time", "--host"}, set(page.split()))
        scripts = {
            "bash": "source bash-completion/completions/ferrolite; COMP_WORDS=(ferrolite {}); COMP_CWORD=2; "
            '_ferrolite ferrolite -; echo "${{COMPREPLY[@]}}"',
            "zsh": "compadd() {{ print -r $@ }}; words=(ferrolite {}) CURRENT=3 PREFIX=-; "
            "source zsh/site-functions/_ferrolite",
            "fish": "source fish/vendor_completions.d/ferrolite.fish; complete -C 'ferrolite {} -'",
        }
        for shell, script in scripts.items():
            for command, expected in {"serve": flags, "shell": ["--host", "-csv", "-tsv"]}.items():
                offered = run(shell, "-c", script.format(command), cwd=prefix / "share").split()
                self.assertLessEqual(set(expected), set(offered), shell)
