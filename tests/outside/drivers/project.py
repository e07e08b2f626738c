"""An application's directory: the installed packages, the examples of the documentation, and the checks beside this file."""
import base64
import concurrent.futures
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from pynode import Failed

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
PINS = ["package.json", "package-lock.json", "requirements.txt"]
RUN_MAX_S = 240
# A code block whose first line is a comment with the name of a file.
EXAMPLE = re.compile(r"^```(?:js|python)\n(?://|#) ([\w.-]+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def install(work, pins=HERE):
    """Installs the packages that the directory `pins` lists into `work`, unless they are there."""
    wanted, marker = "".join((pins / name).read_text() for name in PINS), work / "installed"
    if marker.exists() and marker.read_text() == wanted:
        return
    work.mkdir(parents=True, exist_ok=True)
    for name in PINS:
        shutil.copy(pins / name, work)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        npm = pool.submit(subprocess.run, ["npm", "ci", "--silent", "--no-audit", "--no-fund", "--ignore-scripts"], cwd=work, check=True)
        subprocess.run([sys.executable, "-m", "venv", "--clear", work / "venv"], check=True)
        subprocess.run([work / "venv/bin/pip", "--quiet", "--disable-pip-version-check", "install", "-r", work / "requirements.txt"], check=True)
        npm.result()
    marker.write_text(wanted)


def token(user):
    return base64.b64encode(f"{user}:secret".encode()).decode()


class Project:
    """The examples point at `url`. Use it with `with`, which removes the directory."""

    def __init__(self, work, url, environment):
        # Below `work`, where Node.js finds the packages.
        self.work, self.path = work, Path(tempfile.mkdtemp(prefix="project-", dir=work))
        self.environment = {**os.environ, "FERROLITE_URL": url, **environment}
        for script in [*HERE.glob("*.mjs"), HERE / "checks.py", HERE / "deposits.py", HERE / "overlaps.py"]:
            shutil.copy(script, self.path)
        scheme, address = url.split("://")
        alchemy = f"libsql://{address}" + ("?secure=true" if scheme == "https" else "")
        for page in ("README.md", "docs/drivers.md"):
            for name, code in EXAMPLE.findall((ROOT / page).read_text()):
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
