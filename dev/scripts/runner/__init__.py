"""The parts of dev/scripts/test.py that run no test."""
