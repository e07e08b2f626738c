"""The parts of postgres.py."""
