"""The SQLAlchemy dialect `sqlite+ferrolite://USER:PASSWORD@HOST:PORT?host=HOST:PORT&tls=true`, and `transact` for it."""
from ._dialect import AsyncDialect, Dialect
from ._transact import transact

__all__ = ["AsyncDialect", "Dialect", "transact"]
