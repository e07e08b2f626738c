"""The tests that SQLAlchemy has for all dialects."""
from sqlalchemy.testing.suite import *
