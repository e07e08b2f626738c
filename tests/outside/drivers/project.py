"""An application's directory: the installed packages, the examples of the documentation, and the checks beside this file."""
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from pyexamples import examples_of, examples_of_drivers
from pyscript import Failed

HERE = Path(__file__).resolve().parent
RUN_MAX_S = 240


class Project:
    """The examples point at `url`. Use it with `with`, which removes the directory."""

    def __init__(self, work, url, environment):
        # Below `work`, where Node.js finds the packages.
        self.work, self.path = work, Path(tempfile.mkdtemp(prefix="project-", dir=work))
        self.environment = {**os.environ, "FERROLITE_URL": url, "FERROLITE_HOSTS": url, **environment}
        for script in [*HERE.glob("*.mjs"), HERE / "checks.py", HERE / "deposits.py", HERE / "overlaps.py"]:
            shutil.copy(script, self.path)
        scheme, address = url.split("://")
        alchemy = f"libsql://{address}" + ("?secure=true" if scheme == "https" else "")
        for name, code in (examples_of("README.md") | examples_of_drivers()).items():
            self.write(name, code.replace("http://localhost:4001", url).replace("libsql://localhost:4001", alchemy))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        shutil.rmtree(self.path)

    def write(self, name, text):
        (self.path / name).parent.mkdir(exist_ok=True)
        (self.path / name).write_text(text)

    def start(self, program, *arguments, **how):
        """Starts a script, or a program of a package."""
        python = self.work / "venv/bin/python"
        command = {".mjs": ["node", program], ".py": [python, program]}.get(Path(program).suffix, [self.work / program])
        return subprocess.Popen([*command, *arguments], cwd=self.path, env=self.environment, text=True, stdout=subprocess.PIPE, **how)

    def run(self, *command, fails=False):
        """Returns the output of a command. Raises Failed unless it ends as `fails` says."""
        with self.start(*command, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT) as process:
            try:
                output = process.communicate(timeout=RUN_MAX_S)[0]
            except subprocess.TimeoutExpired as late:
                process.kill()
                raise Failed(f"{' '.join(command)} did not end:\n{(late.output or b'').decode()}") from None
        if (process.returncode != 0) != fails:
            raise Failed(f"{' '.join(command)} ended with status {process.returncode}:\n{output}")
        return output


def expect(found, wanted):
    if found != wanted:
        raise Failed(f"expected {wanted!r}, found {found!r}")
