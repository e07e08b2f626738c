"""The settings for Django's own tests, and those of them that must fail."""
import os

import django
from ferrolite.django.features import DatabaseFeatures

DATABASES = {
    alias: {"ENGINE": "ferrolite.django", "NAME": os.environ["FERROLITE_REAL_URL"], "TEST": {"NAME": os.environ[variable]}}
    for alias, variable in (("default", "FERROLITE_URL"), ("other", "FERROLITE_OTHER_URL"))
}
SECRET_KEY = "django_tests_secret_key"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
USE_TZ = False
if django.VERSION < (6,):
    DEFAULT_AUTO_FIELD = "django.db.models.AutoField"

EXPECTED_FAILURES = {
    'They count the word "extract" in the SQL, which has strftime() instead.': [
        f"db_functions.datetime.test_extract_trunc.{case}.test_extract_year_{name}_lookup"
        for case in ("DateFunctionTests", "DateFunctionWithTimeZoneTests")
        for name in ("exact", "greaterthan", "lessthan")
    ],
    "REGEXP has no backreferences.": ["lookup.tests.LookupTests.test_regex_backreferencing"],
}
DatabaseFeatures.django_test_expected_failures = DatabaseFeatures.django_test_expected_failures.union(*EXPECTED_FAILURES.values())
