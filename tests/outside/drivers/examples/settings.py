"""Django with `django-libsql-backend`."""
import os

DATABASES = {"default": {"ENGINE": "django_libsql", "NAME": "http://localhost:4001", "AUTH_TOKEN": os.environ.get("FERROLITE_TOKEN", "")}}
