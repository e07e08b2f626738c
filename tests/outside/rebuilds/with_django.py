"""with_django.py create|rebuild: makes the migration of Django for that step, and runs it."""
import sys
from pathlib import Path

import django
from django.conf import settings
from django.core.management import call_command
from settings import DATABASES

MODELS = """
from django.db import models

class Parent(models.Model):
    name = models.TextField(%s)
    class Meta:
        db_table = "parents"

class Child(models.Model):
    parent = models.ForeignKey(Parent, on_delete=models.CASCADE)
    class Meta:
        db_table = "children"
"""

Path("family").mkdir(exist_ok=True)
Path("family/__init__.py").touch()
Path("family/models.py").write_text(MODELS % ("null=True" if sys.argv[1] == "create" else "default='nobody'"))
settings.configure(DATABASES=DATABASES, INSTALLED_APPS=["family"], DEFAULT_AUTO_FIELD="django.db.models.AutoField")
django.setup()
call_command("makemigrations", "family", interactive=False)
call_command("migrate")
