"""Runs the tests of SQLAlchemy's compliance suite that need REGEXP against FERROLITE_URL."""
import os
import subprocess
import sys
import tempfile
from pathlib import Path

FILES = {
    "setup.cfg": "[sqla_testing]\nrequirement_cls = requirements:Requirements\nprofile_file = profiles.txt\n",
    "conftest.py": "from sqlalchemy.testing.plugin.pytestplugin import *\n",
    "test_suite.py": "from sqlalchemy.testing.suite import *\n",
    "requirements.py": "from sqlalchemy.testing import exclusions, requirements\n"
                       "class Requirements(requirements.SuiteRequirements):\n"
                       "    regexp_match = property(lambda _: exclusions.open())\n",
}
TESTS = 8

with tempfile.TemporaryDirectory() as folder:
    for name, text in FILES.items():
        (Path(folder) / name).write_text(text)
    url = os.environ["FERROLITE_URL"].replace("http", "sqlite+libsql")
    command = [sys.executable, "-m", "pytest", "-q", "--disable-warnings", "-k", "regexp_match", "--dburi", url]
    output = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, text=True, check=False).stdout
print(output)
sys.exit(not output.strip().splitlines()[-1].startswith(f"{TESTS} passed"))
